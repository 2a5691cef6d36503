package grouptest

import (
	"context"

	"phonond/cluster/internal/group"
	"phonond/fsm"
)

// LeadersEvents is a [group.Outbox] that gets the events of the entries that its replica has proposed.
type LeadersEvents func([]fsm.Event)

// Applied implements [group.Outbox].
func (f LeadersEvents) Applied(e group.Applied) {
	if e.Term != 0 && len(e.Events) > 0 {
		f(e.Events)
	}
}

// AfterDelivery implements [group.Outbox].
func (LeadersEvents) AfterDelivery(done func()) { done() }

// Restored implements [group.Outbox].
func (LeadersEvents) Restored(_, _ uint64) {}

// Run implements [group.Outbox].
func (LeadersEvents) Run(context.Context) {}
