package replybudget

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func newBudget() *Budget {
	return New(func() Limits { return Limits{Total: 1000, Part: 100, Small: 10} }, nil)
}

// charged returns a hold that uses the given bytes.
func charged(t *testing.T, b *Budget, bytes int64) *Hold {
	t.Helper()
	h := b.NewHold(1)
	if err := h.Charge(bytes); err != nil {
		t.Fatalf("Charge(%d): %v", bytes, err)
	}
	return h
}

// queued returns a hold that was refused the given bytes, and the channel for the result of its Wait.
func queued(ctx context.Context, t *testing.T, b *Budget, bytes int64) (*Hold, chan error) {
	t.Helper()
	h, done := b.NewHold(1), make(chan error, 1)
	if h.Charge(bytes) == nil {
		t.Fatalf("Charge(%d) succeeded, want a refusal", bytes)
	}
	go func() { done <- h.Wait(ctx) }()
	synctest.Wait()
	return h, done
}

func wantIdle(t *testing.T, b *Budget) {
	t.Helper()
	if u := b.Usage(); u.Held() != 0 || u.Waiting != 0 || b.small.used != 0 || b.large.used != 0 {
		t.Errorf("usage = %+v with lanes %d and %d, want nothing held", u, b.small.used, b.large.used)
	}
}

func TestLargeHoldsQueueInOrderAndSmallOnesPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBudget()
		first := charged(t, b, 300)
		second, secondDone := queued(t.Context(), t, b, 300)
		third, thirdDone := queued(t.Context(), t, b, 50) // it would fit, but must not starve the second
		charged(t, b, 10).Release()
		if d := first.Demand(); d.Waiting != 2 || d.Overdrawn {
			t.Errorf("demand = %+v, want 2 waiting", d)
		}

		first.Release()
		synctest.Wait()
		if len(secondDone) != 1 || len(thirdDone) != 0 || second.Charge(300) != nil {
			t.Fatal("the second hold did not get its reservation before the third")
		}
		second.Trim()
		if err := <-thirdDone; err != nil {
			t.Errorf("Wait after a surplus was returned: %v", err)
		}
		second.Release()
		third.Release()
		wantIdle(t, b)
	})
}

func TestHoldThatGivesUpLetsTheQueueMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBudget()
		first := charged(t, b, 300)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, secondDone := queued(ctx, t, b, 500)
		third, thirdDone := queued(t.Context(), t, b, 50)
		if second, third := <-secondDone, <-thirdDone; !errors.Is(second, ErrNoRoom) || third != nil {
			t.Errorf("Wait = %v and %v, want ErrNoRoom and nil", second, third)
		}
		first.Release()
		third.Release()
		wantIdle(t, b)
	})
}

func TestReplyAboveTheTotalDoesNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if _, done := queued(t.Context(), t, newBudget(), 1001); !errors.Is(<-done, ErrTooLarge) {
			t.Error("Wait did not fail with ErrTooLarge")
		}
	})
}

func TestReleasedHoldTakesNothing(t *testing.T) {
	b := newBudget()
	h := charged(t, b, 5)
	h.Force(2000)
	h.Restart(30)
	h.Release()
	if h.Force(50); h.Charge(1) == nil {
		t.Error("Charge succeeded after Release")
	}
	wantIdle(t, b)
}

func TestOnlySeveralHoldsTogetherCountAsOverdrawn(t *testing.T) {
	b := newBudget()
	first, second := b.NewHold(1), b.NewHold(1)
	if first.Force(2000); first.Demand().Overdrawn {
		t.Error("a single hold counts as overdrawn")
	}
	if second.Force(100); !first.Demand().Overdrawn {
		t.Error("two holds above the total do not count as overdrawn")
	}
}

// crowdedHeap takes a second to collect.
type crowdedHeap struct{}

func (crowdedHeap) Crowded(int64) bool { return true }
func (crowdedHeap) Collect()           { time.Sleep(time.Second) }

func TestCrowdedHeapIsCollectedBeforeItsMemoryIsGrantedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBudget()
		b.heap = crowdedHeap{}
		charged(t, b, 500).Release()
		began := time.Now()
		h, done := queued(t.Context(), t, b, 600)
		if err := <-done; err != nil || time.Since(began) != time.Second {
			t.Errorf("Wait = %v after %v, want nil after one collection", err, time.Since(began))
		}
		h.Release()
		wantIdle(t, b)
	})
}

func TestHoldThatOutgrowsItsReservationKeepsItsPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBudget()
		first := charged(t, b, 1000)
		older, done := queued(t.Context(), t, b, 100)
		younger, youngerDone := queued(t.Context(), t, b, 500)
		first.Refund(750)
		first.Trim()
		if <-done != nil || older.Charge(400) == nil {
			t.Fatal("want a reservation that is too small")
		}
		go func() { done <- older.Wait(t.Context()) }()
		synctest.Wait()
		first.Release()
		if <-done != nil || len(youngerDone) != 0 {
			t.Error("the younger hold went first")
		}
		older.Release()
		<-youngerDone
		younger.Release()
		wantIdle(t, b)
	})
}
