package metrics

import (
	"sync/atomic"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// FencingRejects counts the replies that told this node's clients that they had lost a lock, a semaphore permit
// or a resource reference.
type FencingRejects struct{ atomic.Int64 }

// Observe counts the replies that report a lost lock, semaphore permit or resource reference.
func (f *FencingRejects) Observe(calls []command.Call, replies []resp.Value) {
	for i, c := range calls {
		v := replies[i]
		lostAsZero := c.Spec.Has(command.LostIsZero) && v.Kind == resp.Integer && v.Int == 0
		lostAsNil := c.Spec.Has(command.LostIsNil) && v.Kind == resp.Nil
		if lostAsZero || lostAsNil {
			f.Add(1)
		}
	}
}
