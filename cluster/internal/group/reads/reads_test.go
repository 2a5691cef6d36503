package reads

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadertest"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
	"phonond/scripts/harness/virtualtime"
)

// rig is a leader in term 1 with the other voters b and c, whose heartbeats the test answers.
type rig struct {
	*leadertest.Leader
	groupapi.Peers
	reader *Reader
	commit uint64

	mu     sync.Mutex // timers poll voters too
	polled map[string][]func(groupapi.HeartbeatResponse, error)
	logged []func(error) // reads that went through the log
}

func newRig(grant time.Duration) *rig {
	r := &rig{Leader: leadertest.New(fsm.Config{}), polled: map[string][]func(groupapi.HeartbeatResponse, error){}}
	began := time.Now()
	uptime := func() time.Duration { return time.Since(began) }
	lease := NewLease(LeaseConfig{Raft: r, Peers: r, Lead: r.Lead, Grant: grant, Uptime: uptime})
	r.reader = NewReader(Config{
		Raft: r, Peers: r, State: &r.State, Lead: r.Lead, Admission: r.Admission, RoundTimeout: time.Second,
		Lease: lease, Queue: r, Local: r,
	})
	return r
}

func (r *rig) AfterNextEntry(done func(error))                   { r.logged = append(r.logged, done) }
func (*rig) Read([]command.Call, replybudget.Claim) []resp.Value { return []resp.Value{resp.OK} }

func (*rig) CurrentTerm() uint64   { return 1 }
func (r *rig) CommitIndex() uint64 { return r.commit }
func (*rig) OtherVoters() []string { return []string{"b", "c"} }

func (r *rig) Heartbeat(voter string, _ bool, done func(groupapi.HeartbeatResponse, error)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.polled[voter] = append(r.polled[voter], done)
}

// respond answers the oldest heartbeat to a voter.
func (r *rig) respond(voter string, p groupapi.HeartbeatResponse) {
	synctest.Wait()
	r.mu.Lock()
	done := r.polled[voter][0]
	r.polled[voter] = r.polled[voter][1:]
	r.mu.Unlock()
	done(p, nil)
}

// read begins a read, and returns a channel for its result.
func (r *rig) read() chan groupapi.Result {
	result := make(chan groupapi.Result, 1)
	r.reader.Begin(false, func(res groupapi.Result) { result <- res })
	return result
}

func TestReadWaitsForItsOwnRoundAndTheCommitIndex(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		r := newRig(0)
		first := r.read()
		r.commit = r.State.Clock().Applied + 1
		second := r.read()
		r.respond("b", groupapi.HeartbeatResponse{Term: 1})
		if len(first) != 1 || len(second) != 0 {
			t.Fatalf("the first round confirmed %d earlier and %d later reads, want 1 and 0", len(first), len(second))
		}
		r.respond("b", groupapi.HeartbeatResponse{Term: 1})
		if len(second) != 0 {
			t.Fatal("a read proceeded before the commit index was applied")
		}
		r.Do("SET k v")
		if (<-second).Deferred == nil {
			t.Error("the read was not confirmed")
		}
	})
}

func TestRoundHedgesAndFallsBackToTheLog(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		r := newRig(0)
		hedged := r.read()
		time.Sleep(hedgeDelay)
		r.respond("c", groupapi.HeartbeatResponse{Term: 1})
		if len(hedged) != 1 {
			t.Fatal("the second voter did not confirm the read")
		}
		deposed := r.read()
		r.respond("c", groupapi.HeartbeatResponse{Term: 2})
		r.respond("b", groupapi.HeartbeatResponse{Term: 1}) // this answers the first round
		r.respond("b", groupapi.HeartbeatResponse{Term: 2})
		if len(deposed) != 0 || len(r.logged) != 1 {
			t.Errorf("%d reads were answered and %d went through the log, want 0 and 1", len(deposed), len(r.logged))
		}
	})
}

func TestReadIsRetriedIfDisksFillUpBeforeItsEntry(t *testing.T) {
	for _, reason := range []string{"expired key", "failed round"} {
		t.Run(reason, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				r := newRig(0)
				if reason == "expired key" {
					r.Do("SET k v PX 1")
					time.Sleep(time.Second)
				}
				result := r.read()
				if reason == "failed round" {
					r.respond("b", groupapi.HeartbeatResponse{Term: 2})
					r.respond("c", groupapi.HeartbeatResponse{Term: 2})
				}

				r.logged[0](groupapi.ErrNoSpace)
				if err := (<-result).Err; err != groupapi.ErrNotLeader {
					t.Errorf("error = %v, want %v", err, groupapi.ErrNotLeader)
				}
			})
		})
	}
}

func TestLeaseMustOutlastTheRead(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		const grant = time.Second
		r := newRig(grant)
		r.reader.cfg.Lease.requestGrants(r.Lead.Current())
		time.Sleep(grant / 2)
		r.respond("b", groupapi.HeartbeatResponse{Term: 1, LeaseGrant: grant})
		early, late := <-r.read(), <-r.read()
		early.Resolve(nil, replybudget.Claim{})
		time.Sleep(grant/2 - grant/driftDivisor) // the lease counts from the request, and allows for drift
		late.Resolve(nil, replybudget.Claim{})
		if early.Err != nil || late.Err != groupapi.ErrNotLeader {
			t.Errorf("reads before and after the lease's end = %v and %v, want nil and ErrNotLeader", early.Err, late.Err)
		}
	})
}
