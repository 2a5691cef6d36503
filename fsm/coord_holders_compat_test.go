package fsm

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cespare/xxhash/v2"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/oldlevel"
	"phonond/redisproto/resp"
)

// The test replays a random log with up to hundreds of holders per key. Replies, digests, events, snapshots and
// backups must match the checksums from release 0.2.1.
func TestReplayOfHoldersMatchesTheirRelease(t *testing.T) {
	for seed, want := range []uint64{0x891e96b4edc0c41c, 0x356354036f7cc9f6, 0xb354c5fcaf481c89} {
		rnd := rand.New(rand.NewPCG(uint64(seed), 57))
		r, sum := harnessAtLevel(t, unlogged), xxhash.New()
		var tokens []int64
		most := 0
		for step := range 8000 {
			session := fmt.Sprintf("s%d@eu", rnd.IntN(12))
			owner, ttl, n := fmt.Sprint("o", rnd.IntN(10+150*seed)), 1+rnd.IntN(8000), rnd.IntN(2)
			key, token := []string{"lock", "sem"}[rnd.IntN(2)]+fmt.Sprint(n), int64(0)
			if len(tokens) > 0 {
				token = tokens[len(tokens)-1-rnd.IntN(min(len(tokens), 200))]
			}
			var line string
			switch op := rnd.IntN(1000); {
			case op < 60:
				line = fmt.Sprint("SESSION.PUT ", session, " 5000 name meta client - 0")
			case op < 68:
				line = fmt.Sprint("SESSION.END ", session, []string{" ''", " expired"}[n])
			case op < 150:
				line = fmt.Sprint(
					"LOCK.ACQUIRE lock", n, " ", owner, " ", ttl, " SHARED REENTRANT DELAY 50 META ",
					strings.Repeat("m", 1+ttl%20),
				)
			case op < 230:
				line = fmt.Sprint("LOCK.ACQUIRE lock", n, " ", owner, " ", ttl*n, " SHARED SESSION ", session)
			case op < 380:
				line = fmt.Sprint("SEM.ACQUIRE sem", n, " ", owner, " ", ttl, " LIMIT 150 PERMITS ", 1+ttl%2, " SESSION ", session)
			case op < 560:
				line = fmt.Sprint("REF.ACQUIRE R", n, " ", owner, " SESSION ", session)
			case op < 680:
				line = fmt.Sprint("REF.RELEASE R", n, " ", owner, []string{" COMPLETE", "", "", ""}[ttl%4])
			case op < 700:
				line = fmt.Sprint("REF.WAITLAST R", n, " ", owner, " SESSION ", session)
			case op < 740:
				line = fmt.Sprint("REF.DONE R", n, " ", r.m.LastToken()-uint64(ttl%3))
			case op < 750:
				line = fmt.Sprint("HDEL phonon_R", n, ".nodelist ", owner)
			case op < 850:
				line = fmt.Sprint("LOCK.RENEW ", key, " ", token, " ", ttl)
			case op < 997:
				line = fmt.Sprint([]string{"LOCK.RELEASE ", "LOCK.UNDO ", "LOCK.FORCE "}[ttl%3], key, " ", token)
			default:
				line = []string{
					"DEL " + key, "PERSIST " + key, fmt.Sprint("PEXPIRE ", key, " ", ttl),
					fmt.Sprint("DEL phonon_R", n, ".nodelist"),
				}[ttl%4]
			}
			args := strings.Fields(line)
			args[2%len(args)] = strings.TrimPrefix(args[2%len(args)], "''")
			r.clock += rnd.Int64N(10)
			r.apply()
			if reply := r.from("cli", args...); strings.Contains(line, " sem") || strings.Contains(line, " lock") {
				if len(reply.Elems) == 3 {
					tokens = append(tokens, reply.Elems[0].Int)
				}
			}
			if step%400 != 399 {
				continue
			}
			info := r.do("LOCK.INFO", key)
			most = max(most, len(info.Field("holders").Elems))
			if cached, ok := r.m.CachedOutcome(testProposer, r.seq); ok { // the snapshot contains it
				cached.Replies[0] = errtext.Released(cached.Replies[0])
			}
			owns := errtext.Released(r.do("SESSION.OWNS", session))
			fmt.Fprint(
				sum, r.m.Digest(), bytesUnpacked(r.m), r.m.NextDeadline(), r.m.Snapshot().Sum(), show(info), show(owns),
				show(r.do("REF.INFO", "R0").Field("processes")),
			)
			r.m.LockEvents(r.m.LastLockEvent()-100, func(e *LockEvent) { fmt.Fprint(sum, *e) })
			for block := range r.m.Backup().Blocks(BackupBlock) {
				sum.Write(block)
			}
			switch step {
			case 2399:
				r.m = restored(t, r.m)
			case 5999:
				r.m.invalidateGrants(Recovery{})
				r.m.receipts.evicted = 0 // that release has no receipts
			}
		}
		if got := sum.Sum64(); got != want || most <= digestHolders {
			t.Errorf("seed %d: checksum %#x, want %#x; at most %d holders", seed, got, want, most)
		}
	}
}

// Releases up to 0.4.0 fail to end a session if a client has deleted one of its references from the hash
// phonon_R.nodelist, and releasing another one then deletes the hash. A replay must reproduce that failure.
func TestReplayBelowLevel7FailsToEndASessionWithADeletedReference(t *testing.T) {
	harnessAtLevel(t, oldlevel.Jobs).runSteps([]any{
		open, "+OK",
		"REF.ACQUIRE R a SESSION s@eu", "*2 :1 :#2",
		"REF.ACQUIRE R b SESSION s@eu", "*2 :2 :#2",
		"HDEL phonon_R.nodelist b", ":1",
		"SESSION.END s@eu expired", "-" + resp.ErrInternal.Str,
		"REF.COUNT R", ":1",
	})
}
