package redisproto

import (
	"context"
	"net"
	"slices"
	"time"

	"phonond/redisproto/resp"
)

// modeSentinel is the [Config.Mode] of a Sentinel port.
const modeSentinel = "sentinel"

// The Sentinel port may be open to anyone, so its clients can hold much less memory than data clients.
const (
	sentinelMaxBulk          = 4 << 10
	sentinelMaxQuery         = 64 << 10
	sentinelMaxOutput        = 1 << 20
	sentinelMaxSubscriptions = 64
)

// sentinelShares lists the commands of the client port that the Sentinel port has too.
var sentinelShares = []string{
	"auth", "hello", "ping", "echo", "quit", "subscribe", "unsubscribe", "psubscribe", "punsubscribe", "client",
	"client|id", "client|info", "client|getname", "client|setname", "client|setinfo", "client|no-evict",
	"client|no-touch",
}

// NewSentinel returns a server for the Sentinel port, with the given commands besides those that manage a
// connection. It has no access to keys, and its subscribers get only what its own [Server.Deliver] sends.
//
// It verifies credentials against the users of s, any of whom may run all its commands but those from
// [Server.Restrict]. Unless requireAuth is set, clients need not authenticate.
func (s *Server) NewSentinel(commands []Command, requireAuth bool) *Server {
	cfg := s.cfg
	cfg.Mode = modeSentinel
	cfg.Settings = nil
	cfg.loops = 1
	cfg.MaxBulk = sentinelMaxBulk
	cfg.MaxQuery = sentinelMaxQuery
	cfg.MaxOutput = sentinelMaxOutput
	cfg.MaxPubSubOutput = sentinelMaxOutput
	sentinel := newServer(cfg, noData{}, newTable(nil, sharedWithSentinel(), commands))
	sentinel.accounts = s
	sentinel.anonymous = !requireAuth
	sentinel.hub.perClient = sentinelMaxSubscriptions
	return sentinel
}

func sharedWithSentinel() []Command {
	private := func(c Command) bool { return !slices.Contains(sentinelShares, c.Name) }
	list := slices.DeleteFunc(connCommands(), private)
	client := &list[slices.IndexFunc(list, func(c Command) bool { return c.Name == "client" })]
	client.Subs = append(slices.DeleteFunc(client.Subs, private), // rueidis turns tracking on for every connection
		earlyCommand("client|tracking", -3, clientOnly, replyOK, "6.0.0", "O(1)", "ON|OFF [option ...]",
			"Accepted, without effect: this port serves no keys."))
	return list
}

// noData is the backend of a Sentinel port. None of that port's commands calls the methods that it leaves nil.
type noData struct{ Backend }

func (noData) Loading() (errReply resp.Value, loading bool) { return errReply, false }
func (noData) SetSubscribers(Topic, int)                    {}
func (noData) AnnounceSubscribers(context.Context) bool     { return true }

// RejectClients closes all connections once their pending messages are sent, and closes new ones without a reply until
// it is called with false. Client libraries try the next sentinel after a connection error, but not after an error
// reply.
func (s *Server) RejectClients(reject bool) {
	s.clients.rejecting.Store(reject)
	if reject {
		s.clients.drain(time.Now())
	}
}

// DivertClients sets whether a connection is closed after a CLUSTERDOWN reply, which makes its client ask a sentinel
// for another node.
func (s *Server) DivertClients(on bool) { s.diverting.Store(on) }

// DisconnectClients closes all connections to which a sentinel may have directed a client.
func (s *Server) DisconnectClients() {
	for _, c := range s.clients.all() {
		if c.mayUseSentinel() {
			c.Kill()
		}
	}
}

// mayUseSentinel reports whether the client is on a port that sentinels announce. Closing any other connection would
// only make its library resend a command to the same node.
func (c *Client) mayUseSentinel() bool {
	return c.account.inProcess == nil && !c.account.onTrustedPort()
}

// ReplicaOf returns the master's address if the connection presents itself as that of a replica. See
// [Config.Master].
func (c *Client) ReplicaOf() (host, port string, replica bool) {
	if !c.localReads.always || c.srv.cfg.Master == nil {
		return "", "", false
	}
	host, port, _ = net.SplitHostPort(c.srv.cfg.Master())
	return host, port, true
}

// role returns the role that HELLO reports.
func (c *Client) role() string {
	if _, _, replica := c.ReplicaOf(); replica {
		return "replica"
	}
	if c.srv.cfg.Mode == modeSentinel {
		return modeSentinel
	}
	return "master"
}
