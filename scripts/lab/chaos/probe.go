package chaos

import (
	"context"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/history"
)

// probeInterval is how often a probe writes.
const probeInterval = 150 * time.Millisecond

// probe measures whether one group accepts writes through one node, by incrementing a counter without retries.
// The counter also shows whether every acknowledged increment was applied exactly once.
type probe struct {
	accessPath
	r     *harness
	conn  *proctest.Conn
	key   string
	acked int64
	maybe int64 // increments with an unknown outcome
	split int64 // [harness.splits] before the last increment, to detect a forced recovery

	from time.Time // start of the current write outage: the last successful write, or when availability became required
}

// probes returns a probe for each node and group.
func (r *harness) probes() (list []func(context.Context)) {
	for _, k := range r.supervisors {
		for _, g := range r.groups {
			p := &probe{accessPath: accessPath{node: k.node.ID, group: g}, r: r, key: tagOf(g) + "probe:" + k.node.ID}
			r.stats.mu.Lock()
			r.stats.path(p.accessPath)
			r.stats.mu.Unlock()
			list = append(list, p.run)
		}
	}
	return list
}

func (p *probe) run(ctx context.Context) {
	defer p.disconnect()
	for p.r.clients.enter(ctx) {
		p.write()
		p.r.clients.gate.RUnlock()
		select {
		case <-time.After(probeInterval):
		case <-ctx.Done():
		}
	}
}

func (p *probe) disconnect() {
	if p.conn != nil {
		p.conn.Close()
		p.conn = nil
	}
}

// write increments the counter once, and records the pause since the last write.
func (p *probe) write() {
	if since, required := p.r.health.since(p.accessPath); required && since.After(p.from) {
		p.from = since
	}
	done := p.incr()
	now := time.Now()
	if since, required := p.r.health.since(p.accessPath); required && !since.After(p.from) {
		p.r.stats.pause(p.accessPath, now.Sub(p.from))
	}
	if done {
		p.from = now
		p.r.stats.wrote(p.accessPath)
	}
}

func (p *probe) incr() bool {
	if p.conn == nil {
		c, err := p.r.supervisor(p.node).node.Dial()
		if err != nil {
			return false
		}
		p.conn = c
	}
	split := p.r.splits.Load()
	v, err := p.conn.Do("INCR", p.key)
	if (split != p.split || split%2 == 1) && err == nil && v.Kind == resp.Integer {
		p.acked, p.maybe = v.Int-1, 0 // a recovery may lose increments
	}
	p.split = split
	switch history.Classify(v, err) {
	case history.Unknown:
		p.maybe++
	case history.Answered:
		if v.Kind != resp.Integer || v.Int <= p.acked || v.Int > p.acked+1+p.maybe {
			p.r.violations.Add("lost or duplicated increment: INCR %s through %s = %v after %d, with %d unknown outcomes",
				p.key, p.node, v, p.acked, p.maybe)
			p.acked = v.Int
		}
		p.maybe -= v.Int - p.acked - 1
		p.acked = v.Int
	}
	if err != nil {
		p.disconnect()
	}
	return err == nil && v.Kind == resp.Integer
}
