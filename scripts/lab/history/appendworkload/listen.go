package appendworkload

import (
	"context"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"phonond/redisproto/resp"
)

// marker returns a key name that embeds a value which the writing transaction appends. Any event or message
// with that name thus identifies the transaction.
func (w *Workload) marker(value int) string { return w.markerPrefix() + strconv.Itoa(value) }

func (w *Workload) markerPrefix() string { return "marker:" + w.o.Name + ":" }

// expiringPrefix returns the prefix of expiring keys. The suffix is the number that stands for the expiry.
func (w *Workload) expiringPrefix() string { return "expiring:" + w.o.Name + ":" }

// listeners has one function per notification channel. Each returns when its connection fails or is closed.
var listeners = []func(*client){
	(*client).listenToMessages, (*client).listenToKeyspace, (*client).listenToInvalidations,
	(*client).listenToLockEvents,
}

const (
	// maxListening is the longest that a listener stays on one node.
	maxListening = 20 * time.Second
	// redialPause is a listener's pause before it connects to the next node.
	redialPause = 300 * time.Millisecond
)

// keepListening runs a listener at one node after another, until the run ends.
func (w *Workload) keepListening(rng *rand.Rand, listen func(*client)) {
	for ok := true; ok; ok = w.pause(redialPause) {
		node := pick(rng, w.o.Nodes)
		conn, err := w.o.Dial(node)
		if err != nil {
			continue
		}
		ctx, cancel := context.WithTimeout(w.ctx, upTo(rng, maxListening))
		w.running.Go(func() {
			<-ctx.Done()
			conn.Close()
		})
		listen(&client{w: w, node: node, conn: conn, rng: rng})
		cancel()
	}
}

// receive passes the elements of each message to handle. It skips those that were queued behind the reply to the
// subscription, because the node may have got them long before, in a state that it has since dropped.
func (c *client) receive(handle func(message []resp.Value)) {
	for subscribed := c.w.o.Now(); ; {
		if v, err := c.conn.Next(); err != nil {
			return
		} else if c.w.o.Now() > subscribed+time.Millisecond {
			handle(v.Elems)
		}
	}
}

func (c *client) listenToMessages() {
	if len(c.do("SUBSCRIBE", c.w.markerPrefix()).Elems) == 0 {
		return
	}
	c.receive(func(m []resp.Value) {
		if len(m) == 3 {
			c.onKeyChanged(m[2].Str, c.w.markerPrefix(), "a message")
		}
	})
}

func (c *client) listenToKeyspace() {
	if !c.w.notifying.Load() {
		c.w.notifying.Store(c.do("CONFIG", "SET", "notify-keyspace-events", "K$x").Str == "OK")
	}
	channel := "__keyspace@" + strconv.Itoa(c.w.o.DB) + "__:"
	markers, expiring := channel+c.w.markerPrefix(), channel+c.w.expiringPrefix()
	if !c.w.notifying.Load() || len(c.do("PSUBSCRIBE", markers+"*", expiring+"*").Elems) == 0 {
		return
	}
	c.receive(func(m []resp.Value) {
		if len(m) != 4 {
			return
		}
		c.onKeyChanged(m[2].Str, markers, "a keyspace event")
		if m[3].Str == "expired" {
			c.onKeyChanged(m[2].Str, expiring, "a keyspace event")
		}
	})
}

func (c *client) listenToInvalidations() {
	if len(c.do("HELLO", "3").Elems) == 0 || c.do("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", c.w.markerPrefix()).Str != "OK" {
		return
	}
	c.receive(func(m []resp.Value) {
		if len(m) == 2 {
			for _, name := range m[1].Elems {
				c.onKeyChanged(name.Str, c.w.markerPrefix(), "an invalidation")
			}
		}
	})
}

func (c *client) listenToLockEvents() {
	for cursor := "$"; ; {
		v := c.do("EVENTS", c.w.markerPrefix()+"*", "FROM", cursor, "BLOCK", "5000")
		if len(v.Elems) != 2 {
			return
		}
		cursor = v.Elems[0].Str
		for _, event := range v.Elems[1].Elems {
			if event.Field("event").Str == "granted" {
				c.onKeyChanged(event.Field("key").Str, c.w.markerPrefix(), "EVENTS")
			}
		}
	}
}

// onKeyChanged handles a notification for the key name. If name starts with prefix, the value after it
// identifies the transaction.
func (c *client) onKeyChanged(name, prefix, how string) {
	rest, ok := strings.CutPrefix(name, prefix)
	digits, _, _ := strings.Cut(rest, "{")
	value, err := strconv.Atoi(digits)
	if !ok || err != nil {
		return
	}
	c.w.mu.Lock()
	t, at := c.w.writers[value], c.w.timestamp()
	c.w.mu.Unlock()
	if t != nil {
		c.onNotice(t, at, how)
	}
}

// onNotice records a notification of transaction t. If no client had observed t yet, it reads t's keys on all
// nodes.
func (c *client) onNotice(t *txn, at time.Duration, how string) {
	w := c.w
	w.notice(t, at, how, c.node)
	w.mu.Lock()
	known := t.revealed
	t.revealed = true
	w.mu.Unlock()
	if !known {
		w.probe(t)
	}
}
