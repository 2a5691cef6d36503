package redisproto

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
	"phonond/redisproto/stats"
)

// maxSpikes is how many samples of an event are kept, as in Redis.
const maxSpikes = 160

// latencies records the commands that took at least threshold, for the command LATENCY.
type latencies struct {
	threshold atomic.Int64 // minimum latency to record, in ms; 0 disables recording

	mu     sync.Mutex
	events map[string]*event
}

// event holds the samples of one kind of command: "fast-command" for those with the flag Fast,
// which should never be slow, and "command" for all others.
type event struct {
	spikes []spike // samples, oldest first; only the slowest call of each second is kept
	max    int64   // highest latency since LATENCY RESET, in ms
}

// spike is a latency sample: its Unix time in seconds, and the command's duration in ms.
type spike struct{ at, ms int64 }

func (l *latencies) note(spec *command.Spec, took time.Duration) {
	threshold := l.threshold.Load()
	ms := took.Milliseconds()
	if threshold == 0 || ms < threshold {
		return
	}
	name := "command"
	if spec.Has(command.Fast) {
		name = "fast-command"
	}
	now := time.Now().Unix()
	l.mu.Lock()
	defer l.mu.Unlock()
	e := l.events[name]
	if e == nil {
		e = &event{}
		l.events[name] = e
	}
	e.max = max(e.max, ms)
	if n := len(e.spikes); n > 0 && e.spikes[n-1].at == now {
		e.spikes[n-1].ms = max(e.spikes[n-1].ms, ms)
		return
	}
	e.spikes = append(e.spikes, spike{at: now, ms: ms})
	if extra := len(e.spikes) - maxSpikes; extra > 0 {
		e.spikes = append(e.spikes[:0:0], e.spikes[extra:]...)
	}
}

// LATENCY LATEST
func latencyLatest(c *Client, _ [][]byte) resp.Value {
	l := &c.srv.latency
	l.mu.Lock()
	defer l.mu.Unlock()
	var list []resp.Value
	for _, name := range slices.Sorted(maps.Keys(l.events)) {
		e := l.events[name]
		last := e.spikes[len(e.spikes)-1]
		list = append(list, resp.List(resp.Str(name), resp.Int64(last.at), resp.Int64(last.ms), resp.Int64(e.max)))
	}
	return resp.List(list...)
}

// LATENCY HISTORY event
func latencyHistory(c *Client, args [][]byte) resp.Value {
	l := &c.srv.latency
	l.mu.Lock()
	defer l.mu.Unlock()
	var list []resp.Value
	if e := l.events[string(args[2])]; e != nil {
		for _, s := range e.spikes {
			list = append(list, resp.List(resp.Int64(s.at), resp.Int64(s.ms)))
		}
	}
	return resp.List(list...)
}

// LATENCY RESET [event [event ...]]
func latencyReset(c *Client, args [][]byte) resp.Value {
	l := &c.srv.latency
	l.mu.Lock()
	defer l.mu.Unlock()
	before := len(l.events)
	if len(args) == 2 {
		clear(l.events)
	}
	for _, name := range args[2:] {
		delete(l.events, string(name))
	}
	return resp.Int(before - len(l.events))
}

// LATENCY GRAPH event
//
// Each column is a sample: its height shows the duration, the text below it the age.
func latencyGraph(c *Client, args [][]byte) resp.Value {
	l := &c.srv.latency
	l.mu.Lock()
	defer l.mu.Unlock()
	e := l.events[string(args[2])]
	if e == nil {
		return resp.Err("ERR No samples available for event " + quoted(args[2]))
	}

	high, low := e.spikes[0].ms, e.spikes[0].ms
	for _, s := range e.spikes {
		high, low = max(high, s.ms), min(low, s.ms)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s - high %d ms, low %d ms (all time high %d ms)\n%s\n",
		args[2], high, low, e.max, strings.Repeat("-", 80))

	const rows = 4
	for row := rows; row > 0; row-- {
		for _, s := range e.spikes {
			switch height := 1 + (s.ms-low)*(rows-1)/max(high-low, 1); {
			case height == int64(row):
				b.WriteByte('#')
			case height > int64(row):
				b.WriteByte('|')
			default:
				b.WriteByte(' ')
			}
		}
		b.WriteByte('\n')
	}
	b.WriteByte('\n')

	now := time.Now().Unix()
	ages := []string{}
	width := 0
	for _, s := range e.spikes {
		age := shortAge(now - s.at)
		ages = append(ages, age)
		width = max(width, len(age))
	}
	for i := range width {
		for _, age := range ages {
			b.WriteByte(fmt.Sprintf("%-*s", width, age)[i])
		}
		b.WriteByte('\n')
	}
	return verbatim(b.String())
}

// shortAge formats a number of seconds in the largest unit that fits, such as 5m.
func shortAge(s int64) string {
	switch {
	case s < 60:
		return fmt.Sprintf("%ds", s)
	case s < 3600:
		return fmt.Sprintf("%dm", s/60)
	case s < 86400:
		return fmt.Sprintf("%dh", s/3600)
	}
	return fmt.Sprintf("%dd", s/86400)
}

// LATENCY DOCTOR
func latencyDoctor(c *Client, _ [][]byte) resp.Value {
	l := &c.srv.latency
	if l.threshold.Load() == 0 {
		return verbatim("Latency monitoring is off on this node. CONFIG SET latency-monitor-threshold <milliseconds> turns it on.\n")
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.events) == 0 {
		return verbatim("No latency spikes were recorded on this node.\n")
	}
	var b strings.Builder
	b.WriteString("Latency spikes on this node:\n\n")
	for i, name := range slices.Sorted(maps.Keys(l.events)) {
		e, sum := l.events[name], int64(0)
		for _, s := range e.spikes {
			sum += s.ms
		}
		fmt.Fprintf(&b, "%d. %s: %d latency spikes, %d ms on average, %d ms at worst.\n", i+1, name, len(e.spikes), sum/int64(len(e.spikes)), e.max)
	}
	b.WriteString("\nSLOWLOG GET shows the commands. Times are as seen by clients: a write waits for the disks and the network of " +
		"a quorum. PHONON.STATUS and PHONON.GROUPS show the health of the replicas.\n")
	return verbatim(b.String())
}

// LATENCY HISTOGRAM [command [command ...]]
func latencyHistogram(c *Client, args [][]byte) resp.Value {
	var list []resp.Value
	for _, m := range c.srv.meter.Commands() {
		if m.Calls > 0 && (len(args) == 2 || slices.ContainsFunc(args[2:], func(a []byte) bool {
			return namesCommand(string(a), m.Name)
		})) {
			list = append(list, resp.Str(m.Name), histogram(&m))
		}
	}
	return resp.Pairs(list...)
}

// namesCommand reports whether a requested name is the command's own or its parent's, such as "client".
func namesCommand(asked, name string) bool {
	asked = strings.ToLower(asked)
	return asked == name || strings.HasPrefix(name, asked+"|")
}

// histogram returns the call count and the cumulative latency distribution, in microseconds.
func histogram(c *stats.CommandCounts) resp.Value {
	var pairs []resp.Value
	seen := int64(0)
	for i, n := range c.Buckets {
		if n > 0 {
			seen += n
			pairs = append(pairs, resp.Int64(stats.BucketBound(i).Microseconds()), resp.Int64(seen))
		}
	}
	return resp.Pairs(resp.Str("calls"), resp.Int64(c.Calls), resp.Str("histogram_usec"), resp.Pairs(pairs...))
}
