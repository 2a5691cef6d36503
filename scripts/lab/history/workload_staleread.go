package history

import (
	"fmt"
	"strconv"
	"time"

	"phonond/redisproto/resp"
)

// StaleReadWorkload checks bounded-staleness reads (READONLY). One client writes a key while others read it. It
// detects reads that exceed the staleness bound, non-monotonic reads, and connections that miss their own
// writes.
//
// Each key gets the values 1, 2, 3 and so on.
type StaleReadWorkload struct {
	name  string
	now   func() time.Duration
	bound time.Duration // the staleness bound

	stalenessLog
	number  int           // the index of the current key
	written []observation // the acknowledged write of each value
}

// staleReadValues is the number of values written to each key.
const staleReadValues = 1000

// NewStaleReadWorkload returns a workload whose keys start with name. now returns the time since the start of
// the run.
func NewStaleReadWorkload(name string, now func() time.Duration, bound time.Duration) *StaleReadWorkload {
	return &StaleReadWorkload{name: name, now: now, bound: bound}
}

// Write writes the next value. Only one goroutine may call it.
func (n *StaleReadWorkload) Write(node string, do func(args ...string) (resp.Value, error)) error {
	n.mu.Lock()
	key, value := n.key(), len(n.written)+1
	n.writing(key)
	n.mu.Unlock()
	call := n.now()
	v, err := do("SET", key, strconv.Itoa(value))
	n.mu.Lock()
	defer n.mu.Unlock()
	switch Classify(v, err) {
	case Answered:
		n.written = append(n.written, observation{node, call, n.now(), value})
	case Unknown: // the write may still take effect, so switch to a new key
		n.next()
	}
	if len(n.written) == staleReadValues {
		n.next()
	}
	return err
}

func (n *StaleReadWorkload) key() string { return fmt.Sprint(n.name, ":", n.number) }

func (n *StaleReadWorkload) next() { n.number, n.written = n.number+1, nil }

// A StaleReader is one READONLY connection. Only one goroutine may use it.
type StaleReader struct {
	n     *StaleReadWorkload
	name  string
	begun bool
	key   string        // the key that this connection read last
	reads []observation // this connection's reads of key
	own   []observation // the acknowledged writes to the connection's private key
}

// Reader returns a reader for a new connection. name must be unique.
func (n *StaleReadWorkload) Reader(name string) *StaleReader { return &StaleReader{n: n, name: name} }

// Step reads the shared key or, if write is set, writes a private key and reads it back. After an error, the
// connection must be closed.
func (r *StaleReader) Step(node string, write bool, do func(args ...string) (resp.Value, error)) error {
	if !r.begun {
		if v, err := do("READONLY"); err != nil || v.IsError() {
			return err // err is nil after an error reply, and the next Step retries READONLY
		}
		r.begun = true
	}
	if write {
		return r.readOwn(node, do)
	}
	r.n.mu.Lock()
	key := r.n.key()
	r.n.mu.Unlock()
	asked := r.n.now()
	v, err := do("GET", key)
	if err != nil || v.IsError() {
		return err
	}
	value, _ := strconv.Atoi(v.Str) // 0 if the key does not exist yet
	read := observation{node, asked, r.n.now(), value}
	r.n.mu.Lock()
	defer r.n.mu.Unlock()
	if key != r.key {
		r.key, r.reads = key, nil
	}
	if n := len(r.reads); n > 0 && value < r.reads[n-1].value {
		r.n.report(key, read, r.reads, "non-monotonic read: node %s returned value %d of %s after value %d, at %v", node, value, key, r.reads[n-1].value, asked)
	}
	r.reads = append(r.reads, read)
	if due := r.n.writtenBy(key, asked-r.n.bound); value < len(due) {
		r.n.report(key, read, due, "staleness bound exceeded: node %s returned value %d of %s at %v, %v after the write of value %d", node, value, key, asked, r.n.bound, len(due))
	}
	return nil
}

// writtenBy returns the writes of key acknowledged by the given time, or nil if key is not the current key. n.mu
// must be held.
func (n *StaleReadWorkload) writtenBy(key string, at time.Duration) []observation {
	if key != n.key() {
		return nil
	}
	count := 0
	for count < len(n.written) && n.written[count].ret <= at {
		count++
	}
	return n.written[:count]
}

func (r *StaleReader) readOwn(node string, do func(args ...string) (resp.Value, error)) error {
	key := r.n.name + ":own:" + r.name // never collides with the keys of Write
	r.n.mu.Lock()
	r.n.writing(key)
	r.n.mu.Unlock()
	call, value := r.n.now(), len(r.own)+1
	v, err := do("SET", key, strconv.Itoa(value))
	if err != nil {
		return err
	}
	switch Classify(v, nil) {
	case Unknown:
		return fmt.Errorf("history: write has an unknown outcome: %s", v.Str) // the caller reconnects, and the new connection uses a new private key
	case Rejected:
		return nil
	}
	asked := r.n.now()
	r.own = append(r.own, observation{node, call, asked, value})
	if v, err = do("GET", key); err != nil || v.IsError() {
		return err
	}
	if got, _ := strconv.Atoi(v.Str); got != value {
		r.n.mu.Lock()
		defer r.n.mu.Unlock()
		r.n.report(key, observation{node, asked, r.n.now(), got}, r.own, "read-your-writes violated: node %s returned %q to a connection that has written %d to %s", node, v.Str, value, key)
	}
	return nil
}
