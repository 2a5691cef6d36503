package raftshim

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"phonond/scripts/harness/virtualtime"
)

// startPipeline returns a pipeline to a follower, whose requests arrive on trans.network.rpcs.
func startPipeline(t *testing.T, trans transport) raft.AppendPipeline {
	t.Helper()
	_, err := exchange(trans, &raft.AppendEntriesRequest{Term: 7}, raft.AppendEntriesResponse{Term: 7, Success: true})
	must(t, err)
	p, err := trans.AppendEntriesPipeline("a", "a")
	must(t, err)
	t.Cleanup(func() { p.Close() })
	return p
}

// entriesAfter returns a request with n entries of the given size.
func entriesAfter(prev uint64, n, bytes int) *raft.AppendEntriesRequest {
	req, data := &raft.AppendEntriesRequest{Term: 7, PrevLogEntry: prev, PrevLogTerm: 7}, make([]byte, bytes)
	for i := range uint64(n) {
		req.Entries = append(req.Entries, &raft.Log{Index: prev + 1 + i, Term: 7, Data: data})
	}
	return req
}

// received returns the requests that have arrived at the follower.
func received(trans transport) (rpcs []raft.RPC) {
	for {
		synctest.Wait()
		select {
		case rpc := <-trans.network.rpcs:
			rpcs = append(rpcs, rpc)
		default:
			return rpcs
		}
	}
}

// The sender fills the pipeline to a follower that does not respond, and nobody consumes responses, as in
// hashicorp/raft#612. Every way in which the pipeline can end must release the sender.
func TestFullPipelineReleasesItsSender(t *testing.T) {
	ends := map[string]func(transport, raft.AppendPipeline, raft.RPC){
		"rejection": func(_ transport, _ raft.AppendPipeline, first raft.RPC) {
			first.Respond(&raft.AppendEntriesResponse{Term: 7}, nil)
		},
		"error": func(_ transport, _ raft.AppendPipeline, first raft.RPC) {
			first.Respond(nil, errors.New("disk failure"))
		},
		"timeout":    func(transport, raft.AppendPipeline, raft.RPC) { time.Sleep(4 * time.Second) },
		"close":      func(_ transport, p raft.AppendPipeline, _ raft.RPC) { p.Close() },
		"disconnect": func(trans transport, _ raft.AppendPipeline, _ raft.RPC) { trans.Close() },
	}
	for name, end := range ends {
		for bytes, limit := range map[int]int{1: maxPipelinedMessages, 1 << 20: maxPipelinedBytes >> 20} {
			t.Run(fmt.Sprint(name, "/", bytes), func(t *testing.T) {
				virtualtime.Test(t, func(t *testing.T) {
					trans := newLoopback(t)
					p, failed := startPipeline(t, trans), atomic.Bool{}
					go func() {
						for prev := uint64(1); !failed.Load(); prev++ {
							_, err := p.AppendEntries(entriesAfter(prev, 1, bytes), nil)
							failed.Store(err != nil)
						}
					}()
					rpcs := received(trans)
					if len(rpcs) != limit || failed.Load() {
						t.Fatalf("%d messages are in flight (failed: %v), want %d", len(rpcs), failed.Load(), limit)
					}
					end(trans, p, rpcs[0])
					synctest.Wait()
					if !failed.Load() {
						t.Error("the sender is still blocked")
					}
					if got := len(p.Consumer()); (got == 1) != (name == "rejection") {
						t.Errorf("raft got %d responses; only a rejection is one", got)
					}
				})
			})
		}
	}
}

func TestPipelineAppliesTheRulesOfAppendEntries(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		trans := newLoopback(t)
		p := startPipeline(t, trans)
		trans.store.firstUnwritten = 3
		args := entriesAfter(9, 5, MaxMessageBytes/2)
		args.LeaderCommitIndex = 8
		args.Entries[3] = &raft.Log{Index: 13, Term: 7, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(raft.Configuration{})}
		done := make(chan error)
		go func() {
			_, err := p.AppendEntries(args, nil)
			done <- err
		}()
		var got []string
		for _, rpc := range received(trans) {
			req := rpc.Command.(*raft.AppendEntriesRequest)
			got = append(got, fmt.Sprintf("%d after %d, commit %d", len(req.Entries), req.PrevLogEntry, req.LeaderCommitIndex))
		}
		if want := "[2 after 9, commit 2 1 after 11, commit 2]"; fmt.Sprint(got) != want {
			t.Errorf("messages = %v, want %s", got, want)
		}
		time.Sleep(withholdDelay)
		received(trans)
		must(t, <-done)
		if lastIndexOf(args) != 12 {
			t.Errorf("raft continues after entry %d, want the one before the withheld entry 13", lastIndexOf(args))
		}
		trans.store.disk.fail(errDisk)
		if _, err := p.AppendEntries(entriesAfter(12, 1, 1), nil); !errors.Is(err, errDisk) {
			t.Errorf("AppendEntries after a disk failure = %v, want %v", err, errDisk)
		}
	})
}
