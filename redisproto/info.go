package redisproto

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"phonond/redisproto/stats"
)

// Field is one line of INFO.
type Field struct{ Name, Value string }

func field(name string, n int64) Field { return Field{Name: name, Value: strconv.FormatInt(n, 10)} }

// Stats returns the server's counters.
func (s *Server) Stats() *stats.Counters { return &s.stats }

// Meter returns the server's counters by command.
func (s *Server) Meter() *stats.Meter { return s.meter }

// Blocked returns how many clients are in a blocking command.
func (s *Server) Blocked() int64 { return s.clients.blocked.Load() }

// MaxClients returns how many clients may be connected.
func (s *Server) MaxClients() int64 { return s.clients.limit.Load() }

// InfoClients returns the fields of the section "clients" of INFO.
func (s *Server) InfoClients() []Field {
	return []Field{
		field("connected_clients", int64(s.ClientCount())),
		field("maxclients", s.clients.limit.Load()),
		field("blocked_clients", s.clients.blocked.Load()),
		field("tracking_clients", s.trackingTable.count.Load()),
	}
}

// ClientBuffers returns the memory that incomplete commands, batches and queued replies of all clients
// take, in bytes. [Config.MaxBuffers] is its limit.
func (s *Server) ClientBuffers() int64 { return s.transport.Budget.Held.Load() }

// InfoStats returns this package's share of the fields in the "stats" section of INFO.
func (s *Server) InfoStats() []Field {
	keys, items, prefixes := s.trackingTable.counts()
	commands, input, output := s.stats.Rates(time.Now())
	return []Field{
		field("total_connections_received", s.stats.Connections.Load()),
		field("total_commands_processed", s.stats.Commands.Load()),
		field("instantaneous_ops_per_sec", int64(commands)),
		{"instantaneous_input_kbps", fmt.Sprintf("%.2f", input/1024)},
		{"instantaneous_output_kbps", fmt.Sprintf("%.2f", output/1024)},
		field("total_net_input_bytes", s.stats.InputBytes.Load()),
		field("total_net_output_bytes", s.stats.OutputBytes.Load()),
		field("rejected_connections", s.stats.Rejected.Load()+s.stats.Untrusted.Load()),
		field("keyspace_hits", s.stats.KeyspaceHits.Load()),
		field("keyspace_misses", s.stats.KeyspaceMisses.Load()),
		field("pubsub_channels", s.hub.size(channels)),
		field("pubsub_patterns", s.hub.size(patterns)),
		field("pubsubshard_channels", s.hub.size(shards)),
		field("tracking_total_keys", keys),
		field("tracking_total_items", items),
		field("tracking_total_prefixes", prefixes),
		field("total_error_replies", s.stats.ErrorReplies.Load()),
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

// InfoCommandStats returns the fields of the section "commandstats" of INFO.
func (s *Server) InfoCommandStats() (list []Field) {
	for _, c := range s.meter.Commands() {
		usec := c.Took.Microseconds()
		list = append(list, Field{
			Name: "cmdstat_" + c.Name,
			Value: fmt.Sprintf("calls=%d,usec=%d,usec_per_call=%.2f,rejected_calls=%d,failed_calls=%d",
				c.Calls, usec, float64(usec)/float64(max(c.Calls, 1)), c.Rejected, c.Failed),
		})
	}
	return list
}

// InfoErrorStats returns the fields of the section "errorstats" of INFO.
func (s *Server) InfoErrorStats() (list []Field) {
	counts := s.meter.Errors()
	for _, kind := range slices.Sorted(maps.Keys(counts)) {
		list = append(list, Field{Name: "errorstat_" + kind, Value: fmt.Sprintf("count=%d", counts[kind])})
	}
	return list
}

// InfoLatencyStats returns the fields of INFO latencystats. Percentiles are rounded up to bucket bounds, so
// they may be nearly twice too high.
func (s *Server) InfoLatencyStats() (list []Field) {
	for _, c := range s.meter.Commands() {
		if c.Calls > 0 {
			list = append(list, Field{
				Name: "latency_percentiles_usec_" + c.Name,
				Value: fmt.Sprintf("p50=%.3f,p99=%.3f,p99.9=%.3f",
					c.Percentile(0.5), c.Percentile(0.99), c.Percentile(0.999)),
			})
		}
	}
	return list
}
