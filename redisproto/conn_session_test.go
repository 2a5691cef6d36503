package redisproto

import (
	"context"
	"sync/atomic"
	"testing"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// sessionBackend treats BLPOP as an acquisition in a session.
type sessionBackend struct{ *memBackend }

func (b sessionBackend) Specs() []*command.Spec {
	specs := b.memBackend.Specs()
	for _, spec := range specs {
		if spec.Name == "blpop" {
			spec.Flags |= command.SessionAware
		}
	}
	return specs
}

func TestReplyToAWaitWhoseSessionCannotBeConfirmed(t *testing.T) {
	const unconfirmed = "-TIMEOUT the call may be applied, but its session could not be confirmed "
	const ended, silent = "NOSESSION ended", "TRYAGAIN silent"
	grant, refuse := cmd("RPUSH", "q", "x"), cmd("CLIENT", "UNBLOCK", "1")
	for _, tt := range []struct {
		name             string
		settled          bool
		cause, end, want string
	}{
		{"grant", false, ended, grant, unconfirmed + "(" + ended + ")\r\n"},
		{"grant in a settled session", true, ended, grant, popped},
		{"no grant", false, ended, refuse, "*-1\r\n"},
		{"no grant in a session that has not moved", false, silent, refuse, unconfirmed + "(" + silent + ")\r\n"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var fails, settles atomic.Bool
			cfg, m := DefaultConfig(), newMemBackend()
			cfg.SessionOf = func(command.Call) string { return "s" }
			cfg.AdoptSession = func(_ context.Context, c *Client, id, _ string) (owner string, errReply resp.Value) {
				if fails.Load() {
					return "", resp.Err(tt.cause)
				}
				if settles.Load() {
					c.SettleSession(t.Context(), id)
				}
				return "", errReply
			}
			_, addr := start(t, cfg, sessionBackend{m})

			// What was settled under earlier permissions must not count for the next call.
			settles.Store(true)
			waiter := dial(t, addr)
			waiter.exchange(cmd("BLPOP", "q", "now"), "*-1\r\n")
			other := dial(t, addr)
			other.exchange(cmd("ACL", "SETUSER", "default", "-keys"), "+OK\r\n")
			settles.Store(tt.settled)

			waiter.send(cmd("BLPOP", "q", "0"))
			eventually(t, "the client to wait", func() bool { return m.waits() == 1 })
			other.exchange(cmd("ACL", "SETUSER", "default", "-scan"), "+OK\r\n")
			fails.Store(true)
			other.exchange(tt.end, ":1\r\n")
			waiter.want(tt.want)
		})
	}
}
