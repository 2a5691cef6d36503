package pubsub

import (
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/group"
	"phonond/fsm"
	"phonond/fsm/system"
)

// leader is the outbox of a replica of the group east on the publisher's node.
type leader struct {
	*Outbox
	index uint64
}

// elect returns a leader that has applied no entry yet.
func (p *pair) elect(replica uint64) *leader {
	source := p.pub.Source("east", "pub")
	source.origin.Replica = replica
	l := &leader{Outbox: source.Outbox(func() fsm.EventClass { return 0 })}
	p.pub.cfg.Tasks.Go(func() { l.Run(p.pub.alive) })
	return l
}

func published(channel string, size int) fsm.Event {
	return fsm.Event{Class: fsm.EventMessage, Key: channel, Name: strings.Repeat("x", size)}
}

func (l *leader) apply(events ...fsm.Event) {
	l.index++
	l.Applied(group.Applied{Index: l.index, Term: 1, Events: events})
}

func (l *leader) awaitDelivery() (took time.Duration) {
	began, done := time.Now(), make(chan struct{})
	l.AfterDelivery(func() { close(done) })
	<-done
	return time.Since(began)
}

func (p *pair) awaitStream(l *leader) {
	p.t.Helper()
	l.apply()
	p.await("the stream", func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		d := l.term.destinations[p.pub.peer("sub")]
		return d != nil && d.streaming && d.inFlight == 0
	})
}

// receiveStream records the messages over which a broadcast moves the cursor.
func (n *testNode) receiveStream(in []byte) ([]byte, error) {
	s, err := decodeNumbered(in)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	before, after := n.deliver(stream{origin: s.origin, after: s.after}), n.deliver(s)
	for _, p := range s.parts {
		if p.after(before) && !p.after(after) {
			for _, m := range p.messages {
				n.received = append(n.received, m.Channel)
			}
		}
	}
	return appendPosition(nil, after), nil
}

func TestNewLeadersReplyWaitsOnlyForANodeWithSubscribers(t *testing.T) {
	for subscribers := range 2 {
		withPair(t, func(p *pair) {
			p.sub.subscribe("a", subscribers)
			l := p.elect(0)
			l.apply(published("a", 1))
			took := l.awaitDelivery()
			if want := subscribers > 0; p.sub.got("a") != want || (took > 0) != want || took >= replyTimeout {
				p.t.Errorf("%d subscribers: replied after %v; delivered: %v", subscribers, took, p.sub.got("a"))
			}
		})
	}
}

func TestHealthyNodeGetsALargeMessageBetweenSmallOnes(t *testing.T) {
	for name, streaming := range map[string]bool{"before its cursor is known": false, "while streaming": true} {
		t.Run(name, func(t *testing.T) {
			withPair(t, func(p *pair) {
				want := []string{"first", "large", "last"}
				for _, channel := range want {
					p.sub.subscribe(channel, 1)
				}
				l := p.elect(0)
				if streaming {
					p.awaitStream(l)
				}
				l.apply(published("first", 1))
				l.apply(published("large", 17<<20))
				l.apply(published("last", 1))
				p.await("the last message", func() bool { return p.sub.got("last") })
				p.sub.mu.Lock()
				defer p.sub.mu.Unlock()
				got := slices.DeleteFunc(slices.Clone(p.sub.received), func(c string) bool { return c == "nobody" })
				if !slices.Equal(got, want) || p.pub.MessagesLost() != 0 {
					p.t.Errorf("got %q, and %d lost; want %q", got, p.pub.MessagesLost(), want)
				}
			})
		})
	}
}

func TestCursorInARemovedGroupsLogDoesNotSilenceItsSuccessor(t *testing.T) {
	withPair(t, func(p *pair) {
		p.sub.subscribe("a", 1)
		p.sub.deliver(stream{origin: p.pub.Source("east", "pub").origin, after: endOf(1000)})
		l := p.elect(7)
		p.awaitStream(l) // before the node knows that the group was added again
		p.sub.cfg.State.Store(&system.State{Groups: []system.Group{{Name: "east", InitialVoters: []string{"pub#7"}}}})
		l.apply(published("a", 1))
		p.await("the message", func() bool { return p.sub.got("a") })
	})
}

func TestStoppingLeaderKeepsItsStreams(t *testing.T) {
	withPair(t, func(p *pair) {
		p.sub.subscribe("a", 1)
		l := p.elect(0)
		p.awaitStream(l)
		p.pub.cfg.Tasks.Cancel()
		p.pub.endCalls()
		l.apply(published("nobody", 1))
		l.apply(published("a", 1))
		if took := l.awaitDelivery(); took > rtt || !p.sub.got("a") {
			p.t.Errorf("replied after %v, want at most one RTT; delivered: %v", took, p.sub.got("a"))
		}
		time.Sleep(2 * watermarkDelay)
		before := p.pub.sent.Load()
		time.Sleep(10 * rtt)
		if sent := p.pub.sent.Load() - before; sent > 0 {
			p.t.Errorf("sent %d bytes without a message", sent)
		}
	})
}

func TestLeaderForgetsARemovedNode(t *testing.T) {
	withPair(t, func(p *pair) {
		l := p.elect(0)
		p.awaitStream(l)
		p.pub.SetNodes([]string{"pub"})
		l.apply(published("a", 1))
		l.mu.Lock()
		defer l.mu.Unlock()
		if n := len(l.term.destinations); n != 0 {
			p.t.Errorf("%d streams, want none", n)
		}
	})
}

// withBacklog returns a leader's outbox that has one message, at index 2, for a node at the given position.
func withBacklog(at position) (*Outbox, *destination) {
	d := &destination{streaming: true, passed: at, sent: at, acked: at}
	o := &Outbox{Source: Source{broker: new(Broker)}, term: &term{destinations: map[*peer]*destination{{}: d}}}
	o.backlog.floor = 1
	o.backlog.add(2, []fsm.Event{published("a", 1)}, 0, 0)
	o.applied = 2
	return o, d
}

func TestMessageThatIsBeingFilteredIsNotYetDelivered(t *testing.T) {
	o, d := withBacklog(endOf(1))
	var delivered []bool
	for range o.batches(o.term, &d.passed, position{}) {
		delivered = append(delivered, o.hasDelivered(endOf(2)))
	}
	if !slices.Equal(delivered, []bool{false}) {
		t.Errorf("delivered during each batch: %v, want [false]", delivered)
	}
}

func TestGapIsAnnouncedAndCountedOnce(t *testing.T) {
	for at, want := range map[position]int{endOf(0): 1, {index: 1, part: 3}: 1, endOf(1): 0} {
		for _, follows := range []string{"a message", "a watermark", "nothing"} {
			o, d := withBacklog(at)
			var upTo position
			if follows != "a message" {
				o.backlog.entries = nil
			}
			if follows == "a watermark" {
				upTo = endOf(2)
			}
			gaps := 0
			for range 2 {
				for _, parts := range o.batches(o.term, &d.passed, upTo) {
					if parts[0].part == gapPart {
						gaps++
					}
				}
			}
			if counted := o.broker.MessagesLost(); gaps != want || counted != int64(want) {
				t.Errorf("from %v, before %s: %d gaps announced and %d counted, want %d", at, follows, gaps, counted, want)
			}
		}
	}
}
