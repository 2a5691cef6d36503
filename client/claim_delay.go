package client

import (
	"maps"
	"sync"
	"time"
)

// The backoff after a failure triples from minBackoff to maxBackoff, as that of REF.FAIL does.
const (
	minBackoff = time.Second
	maxBackoff = 30 * time.Second
)

// backoffAfter returns the delay after this many consecutive failures.
func backoffAfter(failures int) time.Duration {
	d := minBackoff
	for ; failures > 1 && d < maxBackoff; failures-- {
		d *= 3
	}
	return min(d, maxBackoff)
}

// maxDelays bounds the resources in a delayTable.
const maxDelays = 50_000

// delayTable holds the resources whose completions this process does not claim for a while. Once it is full, all
// other resources share one delay.
type delayTable struct {
	mu     sync.Mutex
	delays map[string]delay
	shared delay
	swept  time.Time
}

type delay struct {
	until     time.Time
	failures  int
	lastError string
}

func (d delay) left() time.Duration { return time.Until(d.until) }

func (t *delayTable) get(resource string) delay {
	t.mu.Lock()
	defer t.mu.Unlock()
	if d, ok := t.delays[resource]; ok {
		return d
	}
	return t.shared
}

// backOff counts a failure, and delays the resource accordingly.
func (t *delayTable) backOff(resource string, err error) {
	d := delay{failures: t.get(resource).failures + 1, lastError: errorText(err)}
	d.until = time.Now().Add(backoffAfter(d.failures))
	t.set(resource, d)
}

func (t *delayTable) set(resource string, d delay) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Since(t.swept) > maxBackoff { // forget the resources that other processes have stored
		maps.DeleteFunc(t.delays, func(_ string, d delay) bool { return d.left() < -maxBackoff })
		t.swept = time.Now()
	}
	if t.delays == nil {
		t.delays = map[string]delay{}
	}
	if _, known := t.delays[resource]; known || len(t.delays) < maxDelays {
		t.delays[resource] = d
	} else if t.shared.left() <= 0 {
		t.shared = delay{until: time.Now().Add(maxBackoff), lastError: d.lastError}
	}
}

func (t *delayTable) clear(resource string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.delays, resource)
}
