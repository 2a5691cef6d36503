package route

import (
	"context"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"phonond/scripts/harness/virtualtime"
)

func TestRequestsAreAcknowledgedUpToFirstUnfinishedOne(t *testing.T) {
	ctx := context.Background()
	o := newRequestIDs(1, 10*time.Minute)
	for want := uint64(1); want <= 4; want++ {
		if seq, err := o.begin(ctx); seq != want || err != nil {
			t.Fatalf("begin number %d = %d, %v", want, seq, err)
		}
	}
	for i, step := range []struct{ finish, acked uint64 }{{3, 1}, {1, 2}, {4, 2}, {2, 5}} {
		o.finish(step.finish)
		if o.ack() != step.acked {
			t.Errorf("step %d: after finish(%d), ack() = %d, want %d", i, step.finish, o.ack(), step.acked)
		}
	}
	if seq, err := o.begin(ctx); seq != 5 || err != nil || len(o.done) != 0 {
		t.Errorf("begin() = %d, %v with %d finished ids retained; want 5 and none", seq, err, len(o.done))
	}
}

// TestRequestIDsNeverAcknowledgeInFlightRequests finishes requests in random order.
func TestRequestIDsNeverAcknowledgeInFlightRequests(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 1))
	o := newRequestIDs(1, 10*time.Minute)
	var under []uint64
	for range 20000 {
		if len(under) == 0 || len(under) < 50 && rnd.IntN(2) == 0 {
			seq, err := o.begin(context.Background())
			if err != nil {
				t.Fatal(err)
			}
			under = append(under, seq)
		} else {
			i := rnd.IntN(len(under))
			o.finish(under[i])
			under = append(under[:i], under[i+1:]...)
		}
		least := o.next + 1
		for _, seq := range under {
			least = min(least, seq)
		}
		if o.ack() != least {
			t.Fatalf("ack() = %d, want the oldest in-flight id %d", o.ack(), least)
		}
	}
}

func TestNewRequestWaitsWhileTooManyAreInFlight(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		o := newRequestIDs(1, 10*time.Minute)
		for range maxInFlight {
			if _, err := o.begin(context.Background()); err != nil {
				t.Fatal(err)
			}
		}
		o.finish(2) // request 1 is still in flight, so the window stays full
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if seq, err := o.begin(ctx); err == nil {
			t.Fatalf("begin() with %d requests in flight = %d, want it to block", maxInFlight, seq)
		}
		begun := make(chan uint64, 3)
		for range 3 {
			go func() {
				seq, _ := o.begin(context.Background())
				begun <- seq
			}()
		}
		synctest.Wait()
		o.finish(1) // frees two slots
		synctest.Wait()
		if len(begun) != 2 {
			t.Errorf("%d requests started after two slots were freed, want 2", len(begun))
		}
		o.finish(3)
		synctest.Wait()
		if len(begun) != 3 {
			t.Errorf("%d requests started, want 3", len(begun))
		}
	})
}
