package redisproto

import (
	"slices"
	"strings"
	"time"

	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
)

const (
	// countBits is the width of the per-node counter in a client id. The node number fills the rest of 53 bits,
	// the most that Lua and JavaScript numbers represent exactly.
	countBits = 36
	// NodeNumbers is the exclusive upper bound of the node number in [Server.SetNode].
	NodeNumbers = 1 << (53 - countBits)
	// clientsPerSecond is the average connection rate below which ids keep increasing across a restart.
	clientsPerSecond = 32
)

// idEpoch is the origin of the client id counter: a node started at idEpoch counts from 0.
var idEpoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// ids allocates client ids that are unique across the cluster.
type ids struct{ node, last int64 }

// next returns the next id that is not in clients.
func (i *ids) next(clients map[int64]*Client) int64 {
	for {
		i.last = (i.last + 1) % (1 << countBits)
		if id := i.node<<countBits | i.last; id != 0 && clients[id] == nil {
			return id
		}
	}
}

// SetNode sets the node number (0 to NodeNumbers-1) that is embedded in new client ids, and seeds their counter
// from the node's start time. Without it, ids are 1, 2, 3, as in Redis.
func (s *Server) SetNode(number int64, started time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ids.last == 0 {
		s.ids.last = max(int64(started.Sub(idEpoch)/time.Second), 0) * clientsPerSecond
	}
	s.ids.node = number
}

// sumOverNodes runs a CLIENT command on all nodes and returns the sum of their replies.
func (c *Client) sumOverNodes(args [][]byte) (sum int) {
	for _, answer := range c.queryNodes(args...) {
		sum += int(answer.Int) // a node of release 0.2.0 replies with an error, which counts as 0
	}
	return sum
}

// listRemote returns the CLIENT LIST ID lines of the clients that are on other nodes.
func (c *Client) listRemote(args [][]byte) string {
	query := slices.Clone(args[:3])
	for _, arg := range args[3:] {
		if id, _ := respcodec.Integer(arg); c.srv.byID(id) == nil {
			query = append(query, arg)
		}
	}
	var b strings.Builder
	if len(query) > 3 {
		for _, answer := range c.queryNodes(query...) {
			b.WriteString(answer.Str)
		}
	}
	return b.String()
}

// handleClientQuery runs CLIENT LIST, KILL or UNBLOCK by id, or KILL by address, on behalf of another node.
func (s *Server) handleClientQuery(args [][]byte) resp.Value {
	switch strings.ToUpper(string(args[1])) {
	case "LIST":
		if chosen, errReply := parseListed(args); !errReply.IsError() {
			return resp.Str(s.list(chosen))
		}
	case "KILL":
		f := killFilter{}
		if errReply := f.parse(s, args[2:]); !errReply.IsError() && f.named() {
			return resp.Int(s.kill(&f, nil))
		}
	case "UNBLOCK":
		reply, _ := s.unblock(args)
		return reply
	}
	return resp.ErrSyntax
}
