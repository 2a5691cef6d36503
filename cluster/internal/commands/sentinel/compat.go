package sentinel

import (
	"context"
	"errors"

	"phonond/cluster/internal/group/groupapi"
)

// Up to 0.2.0: old nodes lack [methodPoll].

// legacyLacksPoll reports whether a poll may have failed for that reason.
func legacyLacksPoll(err error) bool { return errors.Is(err, groupapi.ErrUncertain) }

// legacyFetch derives a node's leaderships from its replicas' status.
func (s *Sentinel) legacyFetch(ctx context.Context, node string) (r report, held bool, err error) {
	statuses, err := s.Survey.Node(ctx, node)
	r = report{Leads: map[string]epoch{}, partial: true}
	for _, status := range statuses {
		if status.Serving {
			r.Leads[status.Group] = epoch{Generation: s.State.Generation(status.Group), Term: status.Term}
		}
	}
	return r, false, err
}
