package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client/internal/wire"
)

// The process and the cluster may disagree about what the session holds.
//
// The session may have lost a grant. The cluster then publishes on the session's channel and, in case that is
// missed, increments a counter that SESSION.KEEPALIVE returns.
//
// Or the session may hold an orphan, a grant unknown to the process, because an acquire's reply came too late
// or a release never arrived.
//
// In both cases, reconcile reads the session's grants from the cluster.

// forbiddenPause is the time between attempts at a forbidden subscription.
const forbiddenPause = 5 * time.Minute

// listen subscribes to the session's channel until the process ends. Each message triggers a SESSION.KEEPALIVE,
// which detects losses. So does each resubscription, since messages may have been missed.
//
// Each attempt at a forbidden subscription adds to ACL LOG, but the ban may be lifted, so such attempts are rare.
// Meanwhile heartbeats find losses.
func (p *Process) listen() {
	for wait := time.Duration(0); pause(p.ctx, wait); wait = jitter(time.Second) {
		session := p.current()
		sub := p.c.redis.Subscribe(p.ctx, "__session__:"+session.id)
		stop := context.AfterFunc(session.ctx, func() { sub.Close() })
		err := p.receiveLosses(sub)
		if stop() {
			sub.Close()
		}
		switch {
		case redis.HasErrorPrefix(err, "NOPERM"):
			pause(session.ctx, jitter(p.forbiddenPause))
		case redis.HasErrorPrefix(err, "NOSESSION"):
			signal(p.renewNow)
		}
	}
}

// receiveLosses receives messages until the subscription fails, or its connection does not answer a PING.
func (p *Process) receiveLosses(sub *redis.PubSub) error {
	asked := false // a PING is unanswered
	confirmed := false
	for {
		message, err := sub.ReceiveTimeout(p.ctx, p.o.TTL/heartbeatsPerTTL)
		var late net.Error
		switch {
		case err == nil:
			if _, pong := message.(*redis.Pong); !pong {
				signal(p.renewNow)
			}
			asked, confirmed = false, true
		case confirmed && redis.HasErrorPrefix(err, "NOPERM"): // the user may not PING, but the node has answered
			asked = false
		case errors.As(err, &late) && late.Timeout() && !asked && sub.Ping(p.ctx) == nil:
			asked = true
		default:
			return err
		}
	}
}

// owned is a grant that the cluster lists for the session.
type owned struct {
	Key   string `json:"key"`
	Mode  string `json:"mode"`
	Owner string `json:"owner"`
	Token uint64 `json:"token"`
}

// reconcile reads the session's grants from the cluster, marks the missing ones as lost, and releases orphans.
func (p *Process) reconcile(conn *dedicatedConn, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(p.ctx, limit)
	defer cancel()
	p.mu.Lock()
	// The grants are noted before the cluster is asked. One acquired later could be missing from the reply, and would
	// be taken for lost.
	held := slices.Collect(maps.Keys(p.held))
	// Likewise the owners: the reply may list what they release meanwhile, which for a flush is a whole cache.
	earlier := maps.Clone(p.owners)
	p.mu.Unlock()

	id := p.ID()
	type info struct {
		Owns []owned `json:"owns"`
	}
	session, err := wire.Decode[info](conn.do(ctx, "SESSION.INFO", id))
	if err != nil {
		return p.wrapSessionLost(id, err)
	}

	type grantOf struct {
		key   string
		token uint64
	}
	owns := map[grantOf]bool{}
	for _, o := range session.Owns {
		owns[grantOf{key: o.Key, token: o.Token}] = true
	}
	for _, g := range held {
		for _, key := range g.keys {
			if !owns[grantOf{key: key, token: g.token}] {
				g.lose(fmt.Errorf("%w: %s was revoked", ErrLost, key))
				break
			}
		}
	}

	for _, o := range session.Owns {
		if _, known := earlier[o.Owner]; !known {
			p.releaseOrphan(o)
		}
	}
	return nil
}

const (
	// orphanWindow is how long after a request with unknown outcome a grant may still appear for it. Nodes
	// cancel requests within a minute, but a suspended node may apply one later.
	orphanWindow = 10 * time.Minute
	// orphanScanDelay delays the first scan, giving the cluster time to clean up by itself. It also rate-limits
	// scans caused by cancelled requests.
	orphanScanDelay = 100 * time.Millisecond
)

// noteUnknownOutcome calls scheduleOrphanScan if err is ErrUnknownOutcome. It returns its arguments.
func (p *Process) noteUnknownOutcome(v any, err error) (any, error) {
	if errors.Is(err, ErrUnknownOutcome) {
		p.scheduleOrphanScan()
	}
	return v, err
}

// scheduleOrphanScan makes heartbeats, for the next orphanWindow, find and release the grants that the process
// holds unknowingly (orphans). Call it when the outcome of an acquire or release is unknown.
func (p *Process) scheduleOrphanScan() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.orphansUntil = time.Now().Add(orphanWindow)
	if p.scanScheduled {
		return
	}
	p.scanScheduled = true
	time.AfterFunc(orphanScanDelay, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.scanScheduled = false
		signal(p.renewNow)
	})
}

// releaseOrphan releases a grant of the session, unless this process is still using its owner name.
func (p *Process) releaseOrphan(o owned) {
	p.mu.Lock()
	_, known := p.owners[o.Owner]
	p.mu.Unlock()
	if known {
		return
	}
	token := wire.Uint(o.Token)
	p.start(func() {
		switch o.Mode {
		case "semaphore":
			p.c.doRetrying(p.ctx, "SEM.RELEASE", o.Key, token)
		case "references":
			p.abandon(p.ctx, resourceOf(o.Key, ".nodelist"), o.Owner)
		case "completions":
			p.c.doRetrying(p.ctx, "REF.YIELD", resourceOf(o.Key, ".completions"), token)
		default:
			p.c.doRetrying(p.ctx, "LOCK.RELEASE", o.Key, token)
		}
	})
}

// resourceOf returns the resource name R of a key of the form phonon_R plus suffix.
func resourceOf(key, suffix string) string {
	return strings.TrimSuffix(strings.TrimPrefix(key, "phonon_"), suffix)
}
