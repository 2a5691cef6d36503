package rpc

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"phonond/cluster/internal/group/groupapi"
)

func notify(p *Peers, to, text string) <-chan Reply {
	got := make(chan Reply, 2) // a second reply would be a bug, but must not block
	p.Notify(to, Origin{}, []byte(text), func(out []byte, err error) { got <- Reply{Result: groupapi.Result{Err: err}, data: out} })
	return got
}

// Several goroutines send concurrently. Each one's notifications must arrive in order, and each must get its
// own acknowledgements.
func TestNotificationsArriveInOrder(t *testing.T) {
	bubble(t, func(r *harness) {
		r.net.Latency("e", "x", 10*time.Millisecond)
		var wg sync.WaitGroup
		for who := range 4 {
			wg.Go(func() {
				var waiting []<-chan Reply
				for i := range 200 {
					waiting = append(waiting, notify(r.x, "e", fmt.Sprint(who, " ", i)))
				}
				for i, got := range waiting {
					if a := <-got; a.Err != nil || string(a.data) != fmt.Sprint("got ", who, " ", i) {
						t.Errorf("notification %d of sender %d: wrong acknowledgement %q, %v", i, who, a.data, a.Err)
					}
				}
			})
		}
		wg.Wait()
		next := map[int]int{}
		for _, text := range r.received {
			var who, i int
			fmt.Sscan(text, &who, &i)
			if i != next[who] {
				t.Fatalf("received %q, want number %d", text, next[who])
			}
			next[who]++
		}
		if len(next) != 4 || next[0] != 200 {
			t.Errorf("notifications by sender = %v, want 200 from each of 4", next)
		}
	})
}

// A restarted node numbers its frames from 1 again; they must not be rejected as duplicates.
func TestNotificationsFromRestartedNodeAreAccepted(t *testing.T) {
	bubble(t, func(r *harness) {
		for i := range 3 {
			<-notify(r.x, "e", fmt.Sprint(i))
		}
		r.x.Close()
		r.x = r.newPeers("x")
		if a := <-notify(r.x, "e", "again"); a.Err != nil {
			t.Error(a.Err)
		}
		if got := r.received; !slices.Equal(got, []string{"0", "1", "2", "again"}) {
			t.Errorf("unexpected notifications received: %q", got)
		}
	})
}

// Notify fails with ErrBusy while too many bytes are unacknowledged, and recovers afterwards.
func TestUnacknowledgedNotificationsAreBounded(t *testing.T) {
	bubble(t, func(r *harness) {
		<-notify(r.x, "e", "first")
		r.net.Cut("x", "e")
		text := strings.Repeat("x", 1<<20)
		var waiting []<-chan Reply
		for range 40 {
			waiting = append(waiting, notify(r.x, "e", text))
		}
		busy := 0
		for _, got := range waiting {
			if a := <-got; errors.Is(a.Err, groupapi.ErrBusy) {
				busy++
			} else if a.Err == nil {
				t.Error("a partitioned node acknowledged a notification")
			}
		}
		if busy != 25 {
			t.Errorf("%d of 40 notifications of 1 MiB got ErrBusy, want 25", busy)
		}
		r.net.HealAll()
		time.Sleep(time.Second)
		if a := <-notify(r.x, "e", text); a.Err != nil {
			t.Errorf("Notify after healing: %v", a.Err)
		}
		if a := <-notify(r.x, "e", strings.Repeat("x", maxFrame)); !errors.Is(a.Err, ErrTooLarge) {
			t.Errorf("oversized notification: %v, want ErrTooLarge", a.Err)
		}
	})
}

func TestMalformedNotificationsAreRejected(t *testing.T) {
	bubble(t, func(r *harness) {
		if a := <-notify(r.x, "e", "garbage"); !errors.Is(a.Err, ErrRejected) {
			t.Errorf("malformed body: %v, want ErrRejected", a.Err)
		}
		w := r.dial()
		for _, payload := range [][]byte{nil, AppendString(nil, "x"), append(AppendString(nil, "x"), 1, 2, 3), {0xff}} {
			if a := w.roundTrip(frameNotify, payload); !errors.Is(a.Err, ErrRejected) {
				t.Errorf("malformed payload %x: %v, want ErrRejected", payload, a.Err)
			}
		}
		whole := binary.BigEndian.AppendUint64(AppendString(nil, "y"), 7)
		for i, want := range []error{nil, ErrRejected} { // the second notification reuses the frame id
			if a := w.roundTrip(frameNotify, append(whole, "text"...)); !errors.Is(a.Err, want) {
				t.Errorf("notification %d: %v, want only the duplicate rejected", i, a.Err)
			}
		}
		w.Close()
		if a := <-notify(r.x, "nobody", "text"); !errors.Is(a.Err, ErrUnreachable) {
			t.Errorf("Notify to an unknown node: %v, want ErrUnreachable", a.Err)
		}
		if got := r.received; !slices.Equal(got, []string{"text"}) {
			t.Errorf("unexpected notifications received: %q", got)
		}
	})
}
