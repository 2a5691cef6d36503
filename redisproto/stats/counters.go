// Package stats counts and times what a node's Redis clients do. Package redisproto records the events, and INFO and
// the metrics read them. It knows nothing of connections, and its locks are never held while it calls anything else.
package stats

import "sync/atomic"

// Counters counts events since the server was created or since the last CONFIG RESETSTAT. All
// fields may be read at any time.
type Counters struct {
	Connections     atomic.Int64 // connections accepted
	Rejected        atomic.Int64 // connections rejected by maxclients or protected mode
	Untrusted       atomic.Int64 // connections rejected by the trusted port for their address, or for lack of a user
	Commands        atomic.Int64 // commands received, including those answered with an error
	InputBytes      atomic.Int64 // bytes received, after decryption
	OutputBytes     atomic.Int64 // bytes sent, after encryption
	ProtocolErrors  atomic.Int64 // connections closed for invalid bytes or a command over a limit
	Evicted         atomic.Int64 // connections closed because resp.max_buffers was reached
	QueryLimit      atomic.Int64 // ProtocolErrors caused by an oversized command
	IdleTimeouts    atomic.Int64 // connections closed because the client was idle
	WriteTimeouts   atomic.Int64 // connections closed because the client read its replies too slowly
	Outages         atomic.Int64 // connections closed because of resp.close_on_outage
	KeyLimit        atomic.Int64 // commands rejected for an oversized key
	ValueLimit      atomic.Int64 // commands rejected because the resulting string would be too long
	OutputLimit     atomic.Int64 // connections closed because too many replies or messages were queued
	AuthFailures    atomic.Int64 // wrong passwords
	Panics          atomic.Int64 // connections closed because a command panicked, which is a defect
	AcceptErrors    atomic.Int64 // failed accepts, for example for lack of file descriptors
	UnknownCommands atomic.Int64
	ErrorReplies    atomic.Int64
	KeyspaceHits    atomic.Int64
	KeyspaceMisses  atomic.Int64
	Traffic         Window // recent commands to which bulk work yields

	rates rates
}

func (s *Counters) reset() {
	for _, n := range []*atomic.Int64{
		&s.Connections, &s.Rejected, &s.Untrusted, &s.Commands, &s.InputBytes, &s.OutputBytes, &s.ProtocolErrors,
		&s.Evicted, &s.QueryLimit, &s.IdleTimeouts, &s.WriteTimeouts, &s.Outages,
		&s.KeyLimit, &s.ValueLimit, &s.OutputLimit,
		&s.AuthFailures, &s.Panics, &s.AcceptErrors, &s.UnknownCommands, &s.ErrorReplies,
		&s.KeyspaceHits, &s.KeyspaceMisses,
	} {
		n.Store(0)
	}
}
