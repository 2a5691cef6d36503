package rpc

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"testing"
	"time"

	"phonond/cluster/internal/group/groupapi"
)

// recoverEast makes p know that group east was recovered as generation 10.
func recoverEast(p *Peers) {
	metadataOf(p).outdated = func(group string, number uint64) bool { return group == "east" && number < 10 }
	p.AnnounceRecovery([]byte("metadata"))
}

func TestRecoveryIsAnnouncedBeforeNextFrameOncePerConnection(t *testing.T) {
	for _, informed := range []string{"caller", "callee"} {
		bubble(t, func(r *harness) {
			metadataOf(r.e).applyRecovery = func(b []byte) { r.received = append(r.received, "e learns "+string(b)) }
			metadataOf(r.x).applyRecovery = func(b []byte) { r.received = append(r.received, "x learns "+string(b)) }
			exchange := func(text string) {
				a := <-notify(r.x, "e", text)
				r.received = append(r.received, string(a.data))
			}
			exchange("1")
			want := []string{"1", "got 1", "e learns metadata", "2", "got 2", "3", "got 3", "e learns metadata", "4", "got 4"}
			if informed == "caller" {
				recoverEast(r.x)
			} else {
				recoverEast(r.e)
				want = []string{"1", "got 1", "2", "x learns metadata", "got 2", "3", "got 3", "4", "x learns metadata", "got 4"}
			}
			exchange("2")
			exchange("3")
			r.net.Reset("e", "x")
			time.Sleep(time.Second)
			exchange("4")
			if !slices.Equal(r.received, want) {
				t.Errorf("informed %s: got %q, want %q", informed, r.received, want)
			}
		})
	}
}

func TestOnlyNotificationsOfReplacedReplicasAreRejected(t *testing.T) {
	bubble(t, func(r *harness) {
		metadataOf(r.x).applyRecovery = func([]byte) {}
		recoverEast(r.e)
		for i, step := range []struct {
			origin Origin
			want   error
		}{
			{Origin{"east", 0}, ErrNoReplica}, {Origin{}, nil}, {Origin{"east", 10}, nil}, {Origin{"west", 0}, nil},
			{Origin{"east", 9}, ErrNoReplica}, {Origin{"east", 9}, ErrNoReplica},
		} {
			if i == 5 { // the new connection must get the unchanged origin again
				r.net.Reset("e", "x")
				time.Sleep(time.Second)
			}
			got, text := make(chan error, 1), strconv.Itoa(i)
			r.x.Notify("e", step.origin, []byte(text), func(_ []byte, err error) { got <- err })
			if err := <-got; !errors.Is(err, step.want) || slices.Contains(r.received, text) != (step.want == nil) {
				t.Errorf("notification %d from %+v: error %v, want %v; delivered %q", i, step.origin, err, step.want, r.received)
			}
		}
	})
}

// Such a request may have been delayed by the partition, while the replaced leader acknowledged a retry of it.
func TestRequestForReplacedGenerationIsRejected(t *testing.T) {
	bubble(t, func(r *harness) {
		metadataOf(r.x).applyRecovery = func([]byte) {}
		recoverEast(r.e)
		read := groupapi.Request{}
		read.Calls = calls("GET", "k")
		got := make(chan Reply, 1)
		r.x.Peer("e").Forward(GroupAddress("east", 0), &read, func(a Reply) { got <- a })
		if a := <-got; !errors.Is(a.Err, ErrNoReplica) {
			t.Errorf("reply = %+v, want ErrNoReplica", a)
		}
	})
}

func TestCallDiscardsReplyThatMayPredateRecovery(t *testing.T) {
	bubble(t, func(r *harness) {
		r.net.Latency("e", "x", 100*time.Millisecond)
		state := "replaced"
		metadataOf(r.e).applyRecovery = func([]byte) { state = "recovered" }
		r.e.Register(map[string]Handler{"state": func([]byte) ([]byte, error) {
			if state == "replaced" {
				r.x.AnnounceRecovery([]byte("metadata")) // the caller learns of the recovery before the reply arrives
			}
			return []byte(state), nil
		}})
		if out, err := r.x.Call(context.Background(), "e", "state", nil); err != nil || string(out) != "recovered" {
			t.Errorf("Call = %q, %v, want recovered", out, err)
		}
	})
}
