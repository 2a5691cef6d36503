package commands

import (
	"slices"
	"time"
)

// shrinkFor is the time budget for shrinking a failing session.
const shrinkFor = 8 * time.Second

// shrink searches for a shorter sequence of steps that ends in a difference with the same signature, and
// returns both.
func (l *harness) shrink(srv *server, s session, d difference) ([]step, difference) {
	// Keep the following step too: a reply with random elements is checked against that step's reply.
	steps := slices.Clone(s.steps[:min(len(s.steps), d.at+2)])
	deadline := time.Now().Add(shrinkFor)
	if _, ok := l.reproduce(srv, s.proto, steps, d); !ok {
		d.note += " (not seen again)"
		return steps[max(0, len(steps)-20):], d
	}
	for size := len(steps) / 2; size > 0; size /= 2 {
		for at := len(steps) - size; at >= 0 && time.Now().Before(deadline); at -= size {
			fewer := slices.Delete(slices.Clone(steps), at, at+size)
			if found, ok := l.reproduce(srv, s.proto, fewer, d); ok {
				steps = fewer[:min(len(fewer), found.at+2)]
				d = found
				at = min(at, len(steps))
			}
		}
	}
	return steps, d
}

// reproduce reports whether steps lead to a difference with the same signature.
func (l *harness) reproduce(srv *server, proto int, steps []step, d difference) (found difference, ok bool) {
	if len(steps) == 0 {
		return found, false
	}
	want, err := runSteps(l.redis, proto, steps, nil)
	if err != nil {
		return found, false
	}
	got, err := runSteps(srv, proto, steps, want)
	compareOutcomes(steps, want, got, func(f difference) bool {
		if f.allowed == nil && f.signature() == d.signature() {
			found, ok = f, true
		}
		return !ok
	})
	if err != nil && d.want.Kind == 0 && d.got.Kind == 0 && err.Error() == d.note {
		found = difference{at: min(len(got), len(steps)-1), note: d.note, name: d.name}
		ok = true
	}
	return found, ok
}
