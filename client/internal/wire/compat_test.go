package wire

import (
	"fmt"
	"slices"
	"testing"

	"phonond/fsm/errtext"
	"phonond/redisproto/resp"
)

// replyError is an error reply, as go-redis returns it.
type replyError string

func (e replyError) Error() string { return string(e) }
func (replyError) RedisError()     {}

func TestPredicatesMatchTheRepliesOfTheServer(t *testing.T) {
	full, fullUpTo030 := errtext.QueueFull.Str, errtext.Released(errtext.QueueFull).Str
	sources, gated, syntax := errtext.TooManySources(1).Str, resp.ErrVersionGated.Str, resp.ErrSyntax.Str
	for name, tc := range map[string]struct {
		matches func(error) bool
		want    []string
	}{
		"IsQueueFull":        {IsQueueFull, []string{full, fullUpTo030}},
		"IsSourceLimit":      {IsSourceLimit, []string{sources}},
		"LegacyLacksCommand": {LegacyLacksCommand, []string{gated}},
		"LegacyLacksOption":  {LegacyLacksOption, []string{gated, syntax}},
	} {
		for _, reply := range []string{full, fullUpTo030, sources, gated, syntax, errtext.TooManyFields(1).Str} {
			err := fmt.Errorf("wrapped: %w", replyError(reply))
			if got, want := tc.matches(err), slices.Contains(tc.want, reply); got != want {
				t.Errorf("%s(%q) = %v, want %v", name, reply, got, want)
			}
		}
	}
}
