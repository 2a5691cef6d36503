package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"reflect"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

// This process and the cluster may disagree about what the session holds.
//
// The session may have lost something. The cluster then sends a message on the session's channel, and increases a
// counter that each SESSION.KEEPALIVE returns, in case the message is not received.
//
// Or the session holds something that this process does not know: a stray. This happens if the reply to an acquisition
// came too late, or if a release did not arrive.
//
// In both cases compare reads from the cluster what the session holds.

// listen subscribes to the session's channel until the process ends. Each message triggers a SESSION.KEEPALIVE, which
// finds the losses. So does each new subscription, because messages may have been missed before it.
func (p *Process) listen() {
	for wait := time.Duration(0); pause(p.ctx, wait); wait = jitter(time.Second) {
		session := p.current()
		sub := p.c.redis.Subscribe(p.ctx, "__session__:"+session.id)
		stop := context.AfterFunc(session.ctx, func() { sub.Close() })
		p.receiveLosses(sub)
		if stop() {
			sub.Close()
		}
	}
}

// receiveLosses receives messages until the connection breaks, or does not answer a PING.
func (p *Process) receiveLosses(sub *redis.PubSub) {
	for asked := false; ; {
		message, err := sub.ReceiveTimeout(p.ctx, p.o.TTL/heartbeatsPerTTL)
		var late net.Error
		switch {
		case err == nil:
			if _, pong := message.(*redis.Pong); !pong {
				signal(p.renewNow)
			}
			asked = false
		case errors.As(err, &late) && late.Timeout() && !asked && sub.Ping(p.ctx) == nil:
			asked = true
		default:
			return
		}
	}
}

// owned is something that the session holds according to the cluster.
type owned struct {
	Key   string `json:"key"`
	Mode  string `json:"mode"`
	Owner string `json:"owner"`
	Token uint64 `json:"token"`
}

// reconcile reads from the cluster what the session holds. It ends the grants that are missing there, and releases strays.
func (p *Process) reconcile(l *dedicatedConn, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(p.ctx, limit)
	defer cancel()
	p.mu.Lock()
	held := make([]*grant, 0, len(p.held))
	for g := range p.held {
		held = append(held, g)
	}
	p.mu.Unlock()
	id := p.ID()
	reply, err := l.do(ctx, "SESSION.INFO", id)
	if err != nil {
		return p.orLost(id, err)
	}
	var session struct {
		Owns []owned `json:"owns"`
	}
	if err := decode(reflect.ValueOf(&session).Elem(), reply); err != nil {
		return err
	}
	type grantOf struct {
		key   string
		token uint64
	}
	owns := map[grantOf]bool{}
	for _, o := range session.Owns {
		owns[grantOf{o.Key, o.Token}] = true
	}
	for _, g := range held {
		for _, key := range g.keys {
			if !owns[grantOf{key, g.token}] {
				g.lose(fmt.Errorf("%w: %s was taken away", ErrLost, key))
				break
			}
		}
	}
	for _, o := range session.Owns {
		p.releaseOrphan(o)
	}
	return nil
}

const (
	// orphanWindow is the time for which strays may appear after a request with an unknown outcome. A node cancels a
	// request after a minute at the latest, but a node that was suspended may apply it later.
	orphanWindow = 10 * time.Minute
	// orphanScanDelay is the time before the first look for strays, in which the cluster may clean up by itself. It also
	// limits how often callers that cancel their requests cause such looks.
	orphanScanDelay = 100 * time.Millisecond
)

// noteUnknownOutcome starts looking for strays if the outcome of an acquisition is unknown. It returns its arguments.
func (p *Process) noteUnknownOutcome(v any, err error) (any, error) {
	if errors.Is(err, ErrUnknownOutcome) {
		p.scheduleOrphanScan()
	}
	return v, err
}

// scheduleOrphanScan starts looking for strays. Call it when the outcome of an acquisition or a release is unknown.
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

// releaseOrphan releases something that the session holds, unless this process knows its owner.
func (p *Process) releaseOrphan(o owned) {
	p.mu.Lock()
	_, known := p.busy[o.Owner]
	p.mu.Unlock()
	if known {
		return
	}
	token := decimal(o.Token)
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

// resourceOf returns the resource to which a key with phonon's prefix belongs.
func resourceOf(key, suffix string) string {
	return strings.TrimSuffix(strings.TrimPrefix(key, "phonon_"), suffix)
}

// registerOwner records an owner, whose name is used only once, so that what it acquires is no stray. Call over after the
// release, or if nothing was acquired.
func (p *Process) registerOwner(owner string) (over func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.busy[owner] = false
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.busy, owner)
	}
}
