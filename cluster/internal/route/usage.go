package route

import (
	"bytes"
	"maps"
	"sync"
	"sync/atomic"

	"phonond/redisproto/command"
)

// Usage counts the calls of a node's clients by owning group.
type Usage struct {
	Groups map[string]int64 `json:"groups"`
	// Prefixes counts one in [sampleEvery] calls by key prefix, up to the first colon.
	Prefixes map[string]int64 `json:"prefixes"`
	// Written is like Prefixes, but counts only writes.
	Written map[string]int64 `json:"written,omitempty"`
}

const (
	sampleEvery = 256
	maxPrefix   = 32   // maximum length of a counted key prefix, in bytes
	maxPrefixes = 1000 // maximum number of distinct prefixes counted
)

// usage collects a [Usage]. The zero value is ready to use.
type usage struct {
	groups sync.Map // call count (*atomic.Int64) by group name
	calls  atomic.Uint64

	mu       sync.Mutex
	prefixes map[string]int64
	written  map[string]int64
}

// record counts calls that were sent to group.
func (u *usage) record(group string, calls []command.Call) {
	count, ok := u.groups.Load(group)
	if !ok {
		count, _ = u.groups.LoadOrStore(group, new(atomic.Int64))
	}
	n := uint64(len(calls))
	count.(*atomic.Int64).Add(int64(n))
	// Take one sample for each multiple of sampleEvery that the running total passes with these n calls.
	all := u.calls.Add(n)
	for i := range all/sampleEvery - (all-n)/sampleEvery {
		u.sample(&calls[i*sampleEvery])
	}
}

func (u *usage) sample(c *command.Call) {
	keys, ok := c.Spec.Keys(nil, c.Args)
	if !ok || len(keys) == 0 {
		return
	}
	tag := Tag(keys[0])
	end := bytes.IndexByte(tag[:min(len(tag), maxPrefix)], ':') + 1
	if end == 0 || bytes.ContainsAny(tag[:end], " \t\r\n") {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.prefixes == nil {
		u.prefixes = map[string]int64{}
		u.written = map[string]int64{}
	}
	if _, known := u.prefixes[string(tag[:end])]; known || len(u.prefixes) < maxPrefixes {
		u.prefixes[string(tag[:end])]++
		if c.Spec.Has(command.Write) {
			u.written[string(tag[:end])]++
		}
	}
}

// Usage returns the counts since the node started.
func (r *Router) Usage() Usage {
	groups := map[string]int64{}
	r.usage.groups.Range(func(name, count any) bool {
		groups[name.(string)] = count.(*atomic.Int64).Load()
		return true
	})
	r.usage.mu.Lock()
	defer r.usage.mu.Unlock()
	return Usage{Groups: groups, Prefixes: maps.Clone(r.usage.prefixes), Written: maps.Clone(r.usage.written)}
}
