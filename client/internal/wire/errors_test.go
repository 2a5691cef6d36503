package wire

import (
	"fmt"
	"testing"

	"phonond/fsm/errtext"
)

// replyError is an error reply, as go-redis returns it.
type replyError string

func (e replyError) Error() string { return string(e) }
func (replyError) RedisError()     {}

func TestPredicatesMatchTheRepliesOfTheServer(t *testing.T) {
	full, sources := errtext.QueueFull.Str, errtext.TooManySources(1).Str
	for _, reply := range []string{full, sources, errtext.TooManyFields(1).Str} {
		err := fmt.Errorf("wrapped: %w", replyError(reply))
		if got := IsQueueFull(err); got != (reply == full) {
			t.Errorf("IsQueueFull(%q) = %v", reply, got)
		}
		if got := IsSourceLimit(err); got != (reply == sources) {
			t.Errorf("IsSourceLimit(%q) = %v", reply, got)
		}
	}
}
