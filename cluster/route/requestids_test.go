package route

import (
	"context"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"
)

func TestRequestIDsAcknowledgeFinishedPrefix(t *testing.T) {
	ctx := context.Background()
	o := newRequestIDs(1)
	for want := uint64(1); want <= 4; want++ {
		if seq, err := o.begin(ctx); seq != want || err != nil {
			t.Fatalf("request %d got number %d (%v)", want, seq, err)
		}
	}
	for i, step := range []struct{ finish, acked uint64 }{{3, 1}, {1, 2}, {4, 2}, {2, 5}} {
		if o.finish(step.finish); o.ack() != step.acked {
			t.Errorf("step %d: after %d is done, those below %d are acknowledged, not %d", i, step.finish, o.ack(), step.acked)
		}
	}
	if seq, err := o.begin(ctx); seq != 5 || err != nil || len(o.done) != 0 {
		t.Errorf("the next is %d (%v), %d are remembered", seq, err, len(o.done))
	}
}

// TestRequestIDsNeverAcknowledgeInFlightRequests finishes requests in random order.
func TestRequestIDsNeverAcknowledgeInFlightRequests(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 1))
	o := newRequestIDs(1)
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
			t.Fatalf("acknowledged below %d, but %d is the first under way", o.ack(), least)
		}
	}
}

func TestRequestIDsBlockWhileWindowIsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newRequestIDs(1)
		for range maxInFlight {
			if _, err := o.begin(context.Background()); err != nil {
				t.Fatal(err)
			}
		}
		o.finish(2) // request 1 is still in flight, so the window stays full
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if seq, err := o.begin(ctx); err == nil {
			t.Fatalf("%d requests are under way and number %d was given", maxInFlight, seq)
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
			t.Errorf("%d go on when there is room for two", len(begun))
		}
		o.finish(3)
		synctest.Wait()
		if len(begun) != 3 {
			t.Errorf("%d of 3 go on", len(begun))
		}
	})
}
