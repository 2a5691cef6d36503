package history

import (
	"fmt"
	"strconv"
	"time"

	"phonond/redisproto/resp"
)

// FreshReadWorkload checks that reads are never stale. One client writes two keys while others read them
// through all nodes; a reply older than a value that any client already knew is a violation. [Check] covers
// this for all commands, but cannot handle so many reads.
//
// The keys get the values 1, 2, 3 and so on.
type FreshReadWorkload struct {
	name string
	now  func() time.Duration

	stalenessLog
	number int // the index of the current pair of keys
	turn   int // which key of the pair was written last
	value  [2]int
	known  [2]int           // for each key of the pair, the highest value acknowledged or read by any client
	seen   [2][]observation // for each key of the pair, all acknowledged writes and reads
}

// NewFreshReadWorkload returns a workload whose hash tags start with name. now returns the time since the start
// of the run.
func NewFreshReadWorkload(name string, now func() time.Duration) *FreshReadWorkload {
	return &FreshReadWorkload{name: name, now: now}
}

// keys returns the current keys, which share a hash tag and hence a group.
func (l *FreshReadWorkload) keys() (keys [2]string) {
	for i := range keys {
		keys[i] = fmt.Sprintf("{%s:%d}%d", l.name, l.number, i)
	}
	return keys
}

// Write writes the next value. Only one goroutine may call it.
func (l *FreshReadWorkload) Write(node string, do func(args ...string) (resp.Value, error)) error {
	l.mu.Lock()
	l.turn = 1 - l.turn
	i := l.turn
	l.value[i]++
	key, value := l.keys()[i], l.value[i]
	l.writing(key)
	l.mu.Unlock()
	call := l.now()
	v, err := do("SET", key, strconv.Itoa(value))
	l.mu.Lock()
	defer l.mu.Unlock()
	switch Classify(v, err) {
	case Answered:
		l.observe(i, observation{node, call, l.now(), value})
	case Rejected:
		l.value[i]--
	case Unknown: // the write may still take effect, so switch to new keys
		l.number, l.value, l.known, l.seen = l.number+1, [2]int{}, [2]int{}, [2][]observation{}
	}
	return err
}

// observe records a write or read of key i of the pair. l.mu must be held.
func (l *FreshReadWorkload) observe(i int, o observation) {
	l.known[i], l.seen[i] = max(l.known[i], o.value), append(l.seen[i], o)
}

// Read reads one of the keys, or both in a transaction.
func (l *FreshReadWorkload) Read(node string, both bool, do func(args ...string) (resp.Value, error)) error {
	l.mu.Lock()
	keys, least, due, one := l.keys(), l.known, l.seen, l.turn
	l.mu.Unlock()
	asked := l.now()
	var replies []resp.Value
	if !both {
		v, err := do("GET", keys[one])
		if err != nil || v.IsError() {
			return err
		}
		replies = make([]resp.Value, 2)
		replies[one] = v
	} else {
		for _, args := range [][]string{{"MULTI"}, {"GET", keys[0]}, {"GET", keys[1]}} {
			if v, err := do(args...); err != nil || v.IsError() {
				return err
			}
		}
		v, err := do("EXEC")
		if err != nil || len(v.Elems) != 2 {
			return err
		}
		replies = v.Elems
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if keys != l.keys() {
		return nil
	}
	for i, v := range replies {
		if !both && i != one {
			continue
		}
		value, _ := strconv.Atoi(v.Str) // 0 if the key does not exist yet
		read := observation{node, asked, l.now(), value}
		if value < least[i] {
			l.report(keys[i], read, due[i], "stale read: node %s returned value %d of %s at %v, after a client had seen value %d", node, value, keys[i], asked, least[i])
		}
		l.observe(i, read)
	}
	return nil
}
