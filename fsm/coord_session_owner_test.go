package fsm

import (
	"strconv"
	"strings"
	"testing"

	"phonond/fsm/errtext"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// machineWithSessionOwners returns a group with a session that has a user, and one from before the upgrade.
func machineWithSessionOwners(t *testing.T) *machine {
	r := migratingAtLevel(t, "eu", unlogged)
	r.must("SESSION.PUT old@eu 5000 name meta client - 0", "SESSION.CREATE new@eu 5000 name meta client binding 100 app")
	return r.m
}

func TestSessionsOfEarlierSnapshotsHaveNoUser(t *testing.T) {
	r := newHarness(t)
	r.must("SESSION.PUT old@eu 5000 name meta client - 0")
	if version := r.m.legacySnapshotVersion(); version >= snapshotOwners {
		t.Errorf("snapshot version = %d, want one without users", version)
	}
	r.m = restored(t, r.m)
	r.must("SESSION.CREATE new@eu 5000 name meta client - 0 app")
	r.m = restored(t, r.m)
	for id, user := range map[string]string{"old@eu": "", "new@eu": "app"} {
		wantReply(t, r.do(SessionHead, id).Elems[1], resp.Str(user))
	}
}

func TestCreateLeavesAnOpenSessionUnchanged(t *testing.T) {
	r := newHarness(t)
	r.must("SESSION.CREATE s@eu 5000 - - - first 100 app")
	before := r.do(SessionHead, "s@eu")
	wantReply(t, r.do(strings.Fields("SESSION.CREATE s@eu 9000 - - - second 0 other")...), resp.Int(0))
	wantReply(t, r.do(SessionHead, "s@eu"), before)
}

func TestRebindComparesTheIncarnationAndTheBinding(t *testing.T) {
	r := newHarness(t)
	born := r.do(strings.Fields("SESSION.CREATE s@eu 5000 - - - first 100 app")...).Elems[0].Int
	current, earlier := strconv.FormatInt(born, 10), strconv.FormatInt(born-1, 10)

	wantReply(t, r.do(SessionRebind, "s@eu", earlier, "first", "second", "7"), errtext.NoSession)
	wantReply(t, r.do(SessionRenew, "s@eu", earlier), errtext.NoSession)
	wantReply(t, r.do(SessionRebind, "s@eu", current, "first", "second", "7"), resp.Int(7))
	wantReply(t, r.do(SessionRebind, "s@eu", current, "first", "third", "9"), resp.Null)
	wantReply(t, r.do(SessionRenew, "s@eu", current).Elems[0],
		resp.List(resp.Int64(born), resp.Str("app"), resp.Str("second"), resp.Int(5000), resp.Int(7)))
}

func TestAcquisitionInAnotherUsersSessionIsRejected(t *testing.T) {
	for _, line := range []string{
		"LOCK.ACQUIRE k me 0 SESSION s@eu",
		"LOCK.MULTI 2 k l me 0 SESSION s@eu",
		"SEM.ACQUIRE k me 0 LIMIT 2 SESSION s@eu",
		"REF.ACQUIRE k me SESSION s@eu",
		"REF.WAITLAST k me SESSION s@eu",
		"REF.CLAIM k me SESSION s@eu",
		"AGG.CLAIM a me SESSION s@eu EVERY 1000 FIELDS 1 n",
	} {
		for user, rejected := range map[string]bool{"other": true, "app": false, "": false} {
			r := newHarness(t)
			r.must("AGG.DECLARE a n sum", "SESSION.CREATE s@eu 5000 - - - - 0 app")
			c := callOf(0, strings.Fields(line)...)
			c.Client = new(command.Signature("addr", "", user, ""))
			if reply, _ := r.m.NoOp(c); equal(reply, errtext.ForeignSession) != rejected {
				t.Errorf("%s as %q = %s without a log entry", line, user, show(reply))
			}
			if reply := r.run(c)[0]; reply.IsError() != rejected || rejected && !equal(reply, errtext.ForeignSession) {
				t.Errorf("%s as %q = %s", line, user, show(reply))
			}
		}
	}
}
