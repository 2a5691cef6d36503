package redisproto

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/internal/clientconn"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// Version is the Redis version whose commands the server implements.
const Version = command.RedisVersion

// DefaultMemory is the [Config.Memory] of a node whose memory has no limit.
const DefaultMemory = 4 << 30

// ErrBadConfig is returned when a field of [Config] has an invalid value.
var ErrBadConfig = errors.New("redisproto: bad configuration")

// Config is the configuration of a [Server]. Start from [DefaultConfig].
type Config struct {
	// Commands are additional commands that the node answers without the backend. Default none.
	Commands []Command
	// Protected rejects non-local clients if no password is set. Default true. Turn it off only if the main port
	// requires client certificates; the trusted port then does not accept a password alone.
	Protected bool
	// PublicPlaintext admits clients without TLS from public addresses: see [IsPublicPeer]. Default false.
	PublicPlaintext bool
	// Debug selects the clients that may use DEBUG: "no" (the default), "local" or "yes".
	Debug string
	// CloseOnOutage closes the connection of a program written for Redis instead of sending it a [resp.Outage] reply.
	// Default false.
	CloseOnOutage bool
	// Databases is the number of databases. Default 16.
	Databases int
	// Mode is the mode that HELLO reports: "standalone" (the default) or "cluster".
	Mode string
	// Version is the Redis version that HELLO reports, from which clients infer features. Default [Version].
	Version string

	// MaxClients limits the number of connections. Default 10000.
	MaxClients int
	// ClientsLimit is the operating system's connection limit, which caps CONFIG SET maxclients. Default 0: no
	// limit.
	ClientsLimit int
	// IdleTimeout closes idle connections, except blocked clients, subscribers and monitors. Default 0: never.
	IdleTimeout time.Duration
	// WriteTimeout closes a connection that takes longer to accept 64 KiB of queued replies. Default 1 minute.
	WriteTimeout time.Duration
	// KeepAlive is the idle time before TCP keepalive probes. Default 5 minutes; 0 disables them.
	KeepAlive time.Duration
	// HandshakeTimeout is how long a TLS handshake may take. Default 5 seconds.
	HandshakeTimeout time.Duration

	// MaxBulk limits an argument, in bytes. Default 16 MiB.
	MaxBulk int
	// MaxKey limits a key, in bytes. Default 64 KiB.
	MaxKey int
	// MaxArgs limits the arguments of a command, including its name. Default 1048576.
	MaxArgs int
	// MaxQuery limits a whole command, in bytes. Default 64 MiB; package node sets a lower limit.
	MaxQuery int
	// MaxInline limits an inline command, in bytes. Default 64 KiB.
	MaxInline int
	// MaxOutput is how many bytes of replies may be queued for a client before its commands have to wait. A client
	// that gets messages is disconnected instead. Default 32 MiB.
	MaxOutput int
	// MaxBuffers limits the bytes of incomplete commands, batches and queued replies across all clients. Near the
	// limit, batches get smaller. At it, a connection that needs to grow beyond 128 KiB is closed. Default 128 MiB; 0:
	// no limit.
	MaxBuffers int
	// BufferCeiling is the total of those bytes above which 16 KiB replaces the 128 KiB. It counts as at least 5/4 of
	// MaxBuffers. Default 0: none.
	BufferCeiling int64
	// MaxPubSubOutput is MaxOutput for subscribers. Default 32 MiB.
	MaxPubSubOutput int
	// A subscriber is also disconnected if more than SoftPubSubOutput bytes stay queued for longer than
	// SoftPubSubTimeout. Default 8 MiB and 1 minute; 0 bytes: no soft limit.
	SoftPubSubOutput  int
	SoftPubSubTimeout time.Duration
	// MaxTracked limits the (key, client) pairs in the CLIENT TRACKING table. Default 1000000; 0: no limit.
	MaxTracked int
	// MaxMulti limits the bytes of commands queued by MULTI and, separately, of watched keys. Default 64 MiB.
	MaxMulti int
	// MaxMultiCommands limits the commands queued by MULTI. Default 1048576.
	MaxMultiCommands int
	// MaxWatched limits the keys that a client may watch. Default 10000.
	MaxWatched int
	// Memory returns the node's memory for data, in bytes. The limits on all subscriptions, open transactions and
	// tracked keys are fractions of it. Default [DefaultMemory].
	Memory func() int64
	// Nodes returns the number of nodes, each of which keeps a copy of every subscription's name. Default 1.
	Nodes func() int

	// Replies is the node's memory for replies that are not yet encoded. Default nil: no limit.
	Replies *replybudget.Budget

	// Settings are additional CONFIG settings, which override built-in ones of the same name. Default none.
	Settings []Setting
	// MemoryFull reports whether a [command.DenyOOM] call would be rejected for lack of memory. Inside MULTI,
	// such a call is rejected instead of queued. Default: always false.
	MemoryFull func(command.Call) bool
	// NewLocalReader is called when a client sends READONLY. If it is nil, READONLY has no effect.
	NewLocalReader func() LocalReader
	// ReadLatest, if not nil, serves calls from a local replica when that is linearizable. Its results are
	// those of [LocalReader.Read].
	ReadLatest func(ctx context.Context, calls []command.Call, together bool) (replies []resp.Value, ok bool)
	// LogMessage, if not nil, returns the call with which a transaction publishes a message together with its writes,
	// and the number of its receivers.
	LogMessage func(Message) (call command.Call, receivers int)
	// FlushMessages waits until the messages of earlier calls of [Backend.Publish] have arrived. LogMessage requires it.
	FlushMessages func(context.Context)
	// Master, if not nil, makes the connections of a [ReadOnlyListener] present themselves as a replica of the
	// address that it returns, in ROLE and HELLO.
	Master func() string
	// CheckFeatureLevel returns an error reply if the cluster has not reached a feature level (see
	// [command.Spec.Level]), and otherwise the zero value. Default: every level is reached.
	CheckFeatureLevel func(level int) resp.Value
	// AdoptSession, if not nil, is called for a session in which the client may get a grant, until it calls
	// [Client.SettleSession]. It checks that the client may use the session, and binds the session to the client if that
	// is needed to keep it. It returns the session's user, "" if it has none, or an error reply. A session of the user
	// permitted needs no check: that is the client's own user, or the result of an earlier check for the same call.
	AdoptSession func(ctx context.Context, c *Client, id, permitted string) (owner string, errReply resp.Value)
	// AuthorizeSession, if not nil, returns a session's user like AdoptSession, but only checks the client's permission.
	AuthorizeSession func(c *Client, id string) (owner string, errReply resp.Value)
	// RenewSession, if not nil, renews a session if the client may use it. It runs beside a blocked command of the client.
	RenewSession func(ctx context.Context, c *Client, id string)
	// SessionOf returns the session that a [command.SessionAware] call names, or "". AdoptSession requires it.
	SessionOf func(command.Call) string
	// ReplicaRole is called for READONLY, and must not block. It returns nil on a master, and otherwise a function that
	// reports whether the client still regards this node as a replica. ReportedTopics selects the topics for which any
	// other client gets the cluster's subscribers. Cluster mode requires both.
	ReplicaRole    func() (lasts func() bool)
	ReportedTopics func() func(Topic) bool
	// ResetStats, if not nil, is called by CONFIG RESETSTAT after the server has reset its own counters.
	ResetStats func()
	// FilterLocks removes what the client may not read from the reply to a [command.Spec.ShowsOwners] command.
	// It is required if such a command exists.
	FilterLocks func(name string, args [][]byte, reply resp.Value, mayRead func(key string) bool) resp.Value
	// Audit, if not nil, records an administrative or destructive call before the client gets the reply.
	Audit func(AuditEntry)
	// Logger receives the warnings and errors for operators. Default: nothing is logged.
	Logger *slog.Logger

	loops int // number of event loops, for tests; 0 for the default
}

// DefaultConfig returns a configuration in which every field has its default.
func DefaultConfig() Config {
	return Config{
		Protected:         true,
		Databases:         16,
		Debug:             "no",
		Mode:              "standalone",
		Version:           Version,
		MaxClients:        10000,
		WriteTimeout:      time.Minute,
		KeepAlive:         5 * time.Minute,
		HandshakeTimeout:  5 * time.Second,
		MaxBulk:           16 << 20,
		MaxKey:            64 << 10,
		MaxArgs:           1 << 20,
		MaxQuery:          64 << 20,
		MaxInline:         64 << 10,
		MaxOutput:         32 << 20,
		MaxBuffers:        128 << 20,
		MaxPubSubOutput:   32 << 20,
		SoftPubSubOutput:  8 << 20,
		SoftPubSubTimeout: time.Minute,
		MaxTracked:        1e6,
		MaxMulti:          64 << 20,
		MaxMultiCommands:  1 << 20,
		MaxWatched:        10000,
		Memory:            func() int64 { return DefaultMemory },
		Nodes:             func() int { return 1 },
		MemoryFull:        func(command.Call) bool { return false },
		CheckFeatureLevel: func(int) (known resp.Value) { return known },
		Logger:            slog.New(slog.DiscardHandler),
	}
}

// maxInt is the upper bound of most integer fields of [Config].
const maxInt = 1 << 30

// Validate returns nil, or [ErrBadConfig] with the name of the field that is invalid.
func (c *Config) Validate() error {
	for _, n := range []struct {
		name      string
		value     int
		low, high int
	}{
		{"Databases", c.Databases, 1, 1 << 16},
		{"MaxClients", c.MaxClients, 1, maxInt},
		{"MaxBulk", c.MaxBulk, 1 << 10, maxInt},
		{"MaxKey", c.MaxKey, 64, maxInt},
		{"MaxArgs", c.MaxArgs, 16, maxInt},
		{"MaxQuery", c.MaxQuery, 4 << 10, maxInt},
		{"MaxInline", c.MaxInline, 256, maxInt},
		{"MaxBuffers", c.MaxBuffers, 0, 1 << 44},
		{"MaxOutput", c.MaxOutput, minOutput, maxInt},
		{"MaxPubSubOutput", c.MaxPubSubOutput, minOutput, maxInt},
		{"SoftPubSubOutput", c.SoftPubSubOutput, 0, maxInt},
		{"MaxTracked", c.MaxTracked, 0, maxInt},
		{"MaxMulti", c.MaxMulti, 1 << 10, maxInt},
		{"MaxMultiCommands", c.MaxMultiCommands, 1, maxInt},
		{"MaxWatched", c.MaxWatched, 1, maxInt},
	} {
		if n.value < n.low || n.value > n.high {
			return fmt.Errorf("%w: %s is %d, must be %d-%d", ErrBadConfig, n.name, n.value, n.low, n.high)
		}
	}
	switch {
	case c.IdleTimeout < 0:
		return fmt.Errorf("%w: IdleTimeout is negative", ErrBadConfig)
	case c.Debug != "no" && c.Debug != "local" && c.Debug != "yes":
		return fmt.Errorf("%w: Debug is %q", ErrBadConfig, c.Debug)
	case c.KeepAlive < 0:
		return fmt.Errorf("%w: KeepAlive is negative", ErrBadConfig)
	case c.WriteTimeout <= 0:
		return fmt.Errorf("%w: WriteTimeout is not positive", ErrBadConfig)
	case c.HandshakeTimeout <= 0:
		return fmt.Errorf("%w: HandshakeTimeout is not positive", ErrBadConfig)
	case c.Logger == nil:
		return fmt.Errorf("%w: Logger is nil", ErrBadConfig)
	}
	return nil
}

// limit sets the initial limits of t. CONFIG SET changes them until the node restarts.
func (c *Config) limit(t *clientconn.Transport) {
	l := &t.Limits
	t.Budget.Ceiling = c.BufferCeiling
	l.Args = c.MaxArgs
	l.Inline = c.MaxInline
	l.WriteTimeout = c.WriteTimeout
	l.HandshakeTimeout = c.HandshakeTimeout
	for at, n := range map[*atomic.Int64]int{
		&l.Bulk: c.MaxBulk, &l.Query: c.MaxQuery, &l.Output: c.MaxOutput,
		&l.PubSub: c.MaxPubSubOutput, &l.PubSubSoft: c.SoftPubSubOutput, &t.Budget.Limit: c.MaxBuffers,
	} {
		at.Store(int64(n))
	}
	l.Idle.Store(int64(c.IdleTimeout))
	l.KeepAlive.Store(int64(c.KeepAlive))
	l.SoftTimeout.Store(int64(c.SoftPubSubTimeout))
}
