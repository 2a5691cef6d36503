package redisproto

import (
	"fmt"
	"strconv"
	"sync/atomic"
)

// Stats counts events since the server was created or since the last CONFIG RESETSTAT. All
// fields may be read at any time.
type Stats struct {
	Connections     atomic.Int64 // connections accepted
	Rejected        atomic.Int64 // connections rejected by maxclients or protected mode
	Commands        atomic.Int64 // commands received, including those answered with an error
	InputBytes      atomic.Int64 // bytes received, after decryption
	OutputBytes     atomic.Int64 // bytes sent, after encryption
	ProtocolErrors  atomic.Int64 // connections closed for invalid bytes or a command over a limit
	Evicted         atomic.Int64 // connections closed because Config.MaxBuffers was reached
	QueryLimit      atomic.Int64 // ProtocolErrors caused by an oversized command
	IdleTimeouts    atomic.Int64 // connections closed because the client was idle
	WriteTimeouts   atomic.Int64 // connections closed because the client read its replies too slowly
	Outages         atomic.Int64 // connections closed because of Config.CloseOnOutage
	KeyLimit        atomic.Int64 // commands rejected for an oversized key
	ValueLimit      atomic.Int64 // commands rejected because the resulting string would be too long
	OutputLimit     atomic.Int64 // connections closed because too many replies or messages were queued
	AuthFailures    atomic.Int64 // wrong passwords
	Panics          atomic.Int64 // connections closed because a command panicked, which is a defect
	AcceptErrors    atomic.Int64 // failed accepts, for example for lack of file descriptors
	UnknownCommands atomic.Int64
}

// Field is one line of INFO.
type Field struct{ Name, Value string }

func field(name string, n int64) Field { return Field{name, strconv.FormatInt(n, 10)} }

func (s *Stats) reset() {
	for _, n := range []*atomic.Int64{
		&s.Connections, &s.Rejected, &s.Commands, &s.InputBytes, &s.OutputBytes, &s.ProtocolErrors,
		&s.Evicted, &s.QueryLimit, &s.IdleTimeouts, &s.WriteTimeouts, &s.Outages, &s.KeyLimit, &s.ValueLimit, &s.OutputLimit,
		&s.AuthFailures, &s.Panics, &s.AcceptErrors, &s.UnknownCommands,
	} {
		n.Store(0)
	}
}

// Stats returns the server's counters.
func (s *Server) Stats() *Stats { return &s.stats }

// ClientCount returns how many connections are open.
func (s *Server) ClientCount() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.clients)
}

// Blocked returns how many clients are in a blocking command.
func (s *Server) Blocked() int64 { return s.blocked.Load() }

// MaxClients returns how many clients may be connected.
func (s *Server) MaxClients() int64 { return s.tune.maxClients.Load() }

// InfoClients returns the fields of the section "clients" of INFO.
func (s *Server) InfoClients() []Field {
	return []Field{
		field("connected_clients", int64(s.ClientCount())),
		field("maxclients", s.tune.maxClients.Load()),
		field("blocked_clients", s.blocked.Load()),
		field("tracking_clients", s.Tracking()),
	}
}

// ClientBuffers returns the memory that incomplete commands and queued replies of all clients
// take, in bytes. [Config.MaxBuffers] is its limit.
func (s *Server) ClientBuffers() int64 { return s.buffers.held.Load() }

// InfoStats returns this package's share of the fields in the "stats" section of INFO.
func (s *Server) InfoStats() []Field {
	keys, items, prefixes := s.trackingTable.counts()
	return []Field{
		field("total_connections_received", s.stats.Connections.Load()),
		field("total_commands_processed", s.stats.Commands.Load()),
		field("instantaneous_ops_per_sec", s.rates.commands()),
		{"instantaneous_input_kbps", fmt.Sprintf("%.2f", s.rates.input())},
		{"instantaneous_output_kbps", fmt.Sprintf("%.2f", s.rates.output())},
		field("total_net_input_bytes", s.stats.InputBytes.Load()),
		field("total_net_output_bytes", s.stats.OutputBytes.Load()),
		field("rejected_connections", s.stats.Rejected.Load()),
		field("keyspace_hits", s.meter.hits.Load()),
		field("keyspace_misses", s.meter.misses.Load()),
		field("pubsub_channels", s.hub.size(channels)),
		field("pubsub_patterns", s.hub.size(patterns)),
		field("pubsubshard_channels", s.hub.size(shards)),
		field("tracking_total_keys", keys),
		field("tracking_total_items", items),
		field("tracking_total_prefixes", prefixes),
		field("total_error_replies", s.meter.errorCount.Load()),
		field("evicted_clients", s.stats.Evicted.Load()),
		field("client_query_buffer_limit_disconnections", s.stats.QueryLimit.Load()),
		field("client_output_buffer_limit_disconnections", s.stats.OutputLimit.Load()),
		field("acl_access_denied_auth", s.stats.AuthFailures.Load()),
		field("protocol_error_disconnections", s.stats.ProtocolErrors.Load()),
		field("panic_disconnections", s.stats.Panics.Load()),
		field("accept_errors", s.stats.AcceptErrors.Load()),
		field("idle_disconnections", s.stats.IdleTimeouts.Load()),
		field("slow_reader_disconnections", s.stats.WriteTimeouts.Load()),
		field("outage_disconnections", s.stats.Outages.Load()),
		field("key_limit_rejections", s.stats.KeyLimit.Load()),
		field("value_limit_rejections", s.stats.ValueLimit.Load()),
		field("unknown_commands", s.stats.UnknownCommands.Load()),
	}
}
