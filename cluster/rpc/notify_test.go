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

	"phonond/cluster/group"
)

func notify(p *Peers, to, text string) <-chan Reply {
	got := make(chan Reply, 2) // a second reply would be a bug, but must not block
	p.Notify(to, []byte(text), func(out []byte, err error) { got <- Reply{Result: group.Result{Err: err}, data: out} })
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
						t.Errorf("post %d of %d: %q, %v", i, who, a.data, a.Err)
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
				t.Fatalf("post %q arrived, want %d", text, next[who])
			}
			next[who]++
		}
		if len(next) != 4 || next[0] != 200 {
			t.Errorf("received: %v", next)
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
			t.Errorf("received %q", got)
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
			if a := <-got; errors.Is(a.Err, group.ErrBusy) {
				busy++
			} else if a.Err == nil {
				t.Error("a node in a partition confirms a post")
			}
		}
		if busy != 25 {
			t.Errorf("%d of 40 posts of 1 MiB were refused, of which less than 16 MiB may wait", busy)
		}
		r.net.HealAll()
		time.Sleep(time.Second)
		if a := <-notify(r.x, "e", text); a.Err != nil {
			t.Errorf("after that: %v", a.Err)
		}
		if a := <-notify(r.x, "e", strings.Repeat("x", maxFrame)); !errors.Is(a.Err, ErrTooLarge) {
			t.Errorf("more than a frame: %v", a.Err)
		}
	})
}

func TestMalformedNotificationsAreRejected(t *testing.T) {
	bubble(t, func(r *harness) {
		if a := <-notify(r.x, "e", "garbage"); !errors.Is(a.Err, ErrRejected) {
			t.Errorf("garbage: %v", a.Err)
		}
		w := r.dial()
		for _, payload := range [][]byte{nil, appendString(nil, "x"), append(appendString(nil, "x"), 1, 2, 3), {0xff}} {
			if a := w.roundTrip(frameNotify, payload); !errors.Is(a.Err, ErrRejected) {
				t.Errorf("%x: %v", payload, a.Err)
			}
		}
		whole := binary.BigEndian.AppendUint64(appendString(nil, "y"), 7)
		for i, want := range []error{nil, ErrRejected} { // the second notification reuses the frame id
			if a := w.roundTrip(frameNotify, append(whole, "text"...)); !errors.Is(a.Err, want) {
				t.Errorf("post %d: %v", i, a.Err)
			}
		}
		w.Close()
		if a := <-notify(r.x, "nobody", "text"); !errors.Is(a.Err, ErrUnreachable) {
			t.Errorf("a post to an unknown node: %v", a.Err)
		}
		if got := r.received; !slices.Equal(got, []string{"text"}) {
			t.Errorf("received %q", got)
		}
	})
}
