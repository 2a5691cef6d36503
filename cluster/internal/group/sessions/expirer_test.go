package sessions

import (
	"slices"
	"testing"
	"time"

	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/group/leadertest"
	"phonond/cluster/internal/group/proposer"
	"phonond/cluster/internal/tasks"
	"phonond/fsm"
	"phonond/scripts/harness/virtualtime"
)

func TestKeepAliveOfAnotherIncarnationExtendsNothing(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := leadertest.New(fsm.Config{})
		k := NewExpirer(Config{State: &l.State})
		k.Begin(l.Lead.Current())
		k.Changed(fsm.Session{ID: "earlier@eu", TTL: 5000, Incarnation: 1}, false)
		k.Changed(fsm.Session{ID: "current@eu", TTL: 5000, Incarnation: 2}, false)
		time.Sleep(4 * time.Second)
		k.Touch("earlier@eu", 2)
		k.Touch("current@eu", 2)
		time.Sleep(2 * time.Second)
		if _, ended, _ := k.next(); !slices.Equal(ended, []string{"earlier@eu"}) {
			t.Errorf("sessions %q have expired, want earlier@eu", ended)
		}
	})
}

// Time during which the process was suspended does not count toward a TTL, since clients may have sent
// keep-alives in that time.
func TestProcessSuspensionExtendsSessionTTL(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := leadertest.New(fsm.Config{})
		k, lead := NewExpirer(Config{State: &l.State}), l.Lead.Current()
		k.Begin(lead)
		k.Changed(fsm.Session{ID: "s@eu", TTL: 5000}, false)
		time.Sleep(4 * time.Second)
		k.Touch("s@eu", 0)
		time.Sleep(30 * time.Second)
		k.noteSuspension(29 * time.Second)
		if _, ended, _ := k.next(); len(ended) != 0 {
			t.Fatalf("sessions %q expired during a suspension", ended)
		}
		time.Sleep(4 * time.Second)
		by, ended, sleep := k.next()
		if !slices.Equal(ended, []string{"s@eu"}) || by != lead || sleep != 0 {
			t.Fatalf("next = %q, sleep %v; want s@eu, 0", ended, sleep)
		}
		if k.Touch("s@eu", 0) {
			t.Error("keep-alive was accepted for an expiring session")
		}
		<-k.wake
		k.failed(ended)
		if len(k.wake) == 0 {
			t.Error("the expirer sleeps on after a failed expiry")
		}
		if !k.Touch("s@eu", 0) {
			t.Error("keep-alive was rejected after the expiry failed")
		}
		k.End(lead)
		if _, ended, sleep := k.next(); len(ended) != 0 || sleep != 0 {
			t.Errorf("next after losing the leadership = %q, sleep %v; want none, 0", ended, sleep)
		}
	})
}

func TestFailedExpiryIsProposedAgain(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var e *Expirer
		l := leadertest.New(fsm.Config{SessionChanged: func(s fsm.Session, ended bool) { e.Changed(s, ended) }})
		running, began := &tasks.Tasks{Ctx: t.Context()}, time.Now()
		proposed := make(chan time.Duration, 3)
		e = NewExpirer(Config{
			State: &l.State, Lead: l.Lead, Tasks: running, Table: leadertest.Table, DrainGrants: 10,
			Queue: queueFunc(func(p *proposer.Proposal) {
				proposed <- time.Since(began)
				if len(proposed) == 1 {
					p.Done(answer.Failed(groupapi.ErrNoSpace))
				} else {
					p.Done(answer.Logged(l.Apply(p.Request)[0]))
				}
			}),
		})
		l.Do("SESSION.PUT s@eu 5000 name meta client bound 0")
		l.Do("LOCK.ACQUIRE k me 60000 SESSION s@eu")
		e.Begin(l.Lead.Current())
		running.Go(e.Run)
		time.Sleep(10 * time.Second)
		if n, first, second := len(proposed), <-proposed, <-proposed; n != 2 || first != 5*time.Second || second != 6*time.Second {
			t.Errorf("%d proposals, the first after %v and %v; want two, after 5s and 6s", n, first, second)
		}
		if held := l.Do("EXISTS k").Int; held != 0 || e.Count() != 0 {
			t.Errorf("%d locks and %d sessions remain, want none", held, e.Count())
		}
	})
}

func TestExpirySparesALaterSessionWithTheSameID(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var e *Expirer
		l := leadertest.New(fsm.Config{SessionChanged: func(s fsm.Session, ended bool) { e.Changed(s, ended) }})
		running := &tasks.Tasks{Ctx: t.Context()}
		proposed := make(chan *proposer.Proposal)
		e = NewExpirer(Config{
			State: &l.State, Lead: l.Lead, Tasks: running, Table: leadertest.Table, DrainGrants: 10,
			Queue: queueFunc(func(p *proposer.Proposal) { proposed <- p }),
		})
		l.Do("SESSION.PUT s@eu 5000 name meta client bound 0")
		e.Begin(l.Lead.Current())
		running.Go(e.Run)

		expiry := <-proposed
		l.Do("SESSION.STOP s@eu closed 10")
		l.Do("SESSION.PUT s@eu 5000 name meta client bound 0")
		l.Do("LOCK.ACQUIRE k me 60000 SESSION s@eu")
		expiry.Done(answer.Logged(l.Apply(expiry.Request)[0]))
		if l.Do("EXISTS k").Int != 1 {
			t.Fatal("the expiry of the first session has released a lock of the second")
		}

		expiry = <-proposed
		expiry.Done(answer.Logged(l.Apply(expiry.Request)[0]))
		if l.Do("EXISTS k").Int != 0 {
			t.Error("the second session has not expired")
		}
	})
}

// queueFunc is a [Queue] that hands each proposal to the test.
type queueFunc func(*proposer.Proposal)

func (f queueFunc) Propose(_ *leadership.Period, p *proposer.Proposal, _ fsm.Buckets) { f(p) }
