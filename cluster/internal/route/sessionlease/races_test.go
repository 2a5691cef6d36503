package sessionlease

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"phonond/cluster/internal/group/leadertest"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
	"phonond/scripts/harness/virtualtime"
)

// rig is one node's Sessions in front of two real state machines. A test makes other commands overtake a call.
type rig struct {
	*Sessions
	t     *testing.T
	conns int64

	mu            sync.Mutex
	groups        map[string]*leadertest.Leader
	before, after map[string]func() // by "group command"; each runs once
	down          map[string]bool   // by "group command"
}

func withRig(t *testing.T, test func(r *rig)) {
	virtualtime.Test(t, func(t *testing.T) {
		r := &rig{t: t, before: map[string]func(){}, after: map[string]func(){}, down: map[string]bool{}}
		r.groups = map[string]*leadertest.Leader{"east": leadertest.New(fsm.Config{}), "west": leadertest.New(fsm.Config{})}
		r.Sessions = newSessions(t, r.run)
		test(r)
	})
}

func (r *rig) run(_ context.Context, group string, c command.Call) (resp.Value, error) {
	step := group + " " + c.Spec.Name
	r.fire(r.before, step)
	defer r.fire(r.after, step)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.down[step] {
		return resp.Value{}, errors.New("no quorum")
	}
	return apply(r.groups[group], c), nil
}

func (r *rig) fire(hooks map[string]func(), step string) {
	r.mu.Lock()
	hook := hooks[step]
	delete(hooks, step)
	r.mu.Unlock()
	if hook != nil {
		hook()
	}
}

// in applies a command in a group.
func (r *rig) in(group, line string) resp.Value {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.groups[group].Do(line)
}

// connect returns a connection of a user that may use the keys that start with its name.
func (r *rig) connect(user string) (c testConn, hangUp func()) {
	ctx, hangUp := context.WithCancel(r.t.Context())
	r.conns++
	return testConn{ctx: ctx, id: r.conns, user: user, prefix: user}, hangUp
}

// send executes a SESSION command, and checks the prefix of its error: "" for none.
func (r *rig) send(c Conn, line, wantError string) {
	r.t.Helper()
	name, _, _ := strings.Cut(line, " ")
	run := map[string]method{"OPEN": (*Sessions).Open, "KEEPALIVE": (*Sessions).KeepAlive, "CLOSE": (*Sessions).CloseSession}
	reply := run[name](r.Sessions, c, bytes.Fields([]byte(line)))
	if got, _, _ := strings.Cut(reply.Str, " "); reply.IsError() != (wantError != "") || reply.IsError() && got != wantError {
		r.t.Fatalf("SESSION.%s = %+v, want the error %q", line, reply, wantError)
	}
}

// lockInWest acquires a lock in a sub-session of s@east.
func (r *rig) lockInWest(key string) {
	r.t.Helper()
	line := "LOCK.ACQUIRE " + key + " me 0 SESSION s@east"
	reply := r.Prepare(r.t.Context(), []command.Call{leadertest.Call(line)})
	if !reply.IsError() {
		reply = r.in("west", line)
	}
	if reply.Kind != resp.Array {
		r.t.Fatalf("%s = %+v", line, reply)
	}
}

// wantOpen lets all grace periods pass, and checks whether s@east is open.
func (r *rig) wantOpen(want bool) {
	r.t.Helper()
	time.Sleep(time.Minute)
	synctest.Wait()
	if open := !r.in("east", "SESSION.HEAD s@east").IsError(); open != want {
		r.t.Fatalf("the session is open: %t, want %t", open, want)
	}
}

func TestExplicitBindingWinsOverAdoptionInEveryOrder(t *testing.T) {
	for _, outer := range []origin{explicit, adopted} {
		for _, overtaken := range []string{"before the proposal", "before the reply"} {
			t.Run(string(outer)+" "+overtaken, func(t *testing.T) {
				withRig(t, func(r *rig) {
					broken, breakOff := r.connect("app")
					owner, closeOwner := r.connect("app")
					pooled, closePool := r.connect("app")
					r.send(broken, "OPEN 9000 ID s CONN GRACE 1000", "")
					breakOff()

					first := func() { r.send(owner, "KEEPALIVE s@east CONN", "") }
					second := func() {
						if _, errReply := r.Adopt(r.t.Context(), pooled, "s@east", "app"); errReply.IsError() {
							r.t.Fatal(errReply.Str)
						}
					}
					if outer == adopted {
						first, second = second, first
					}
					hooks := map[string]map[string]func(){"before the proposal": r.before, "before the reply": r.after}
					hooks[overtaken]["east session.rebind"] = second
					first()

					closePool()
					r.wantOpen(true)
					closeOwner()
					r.wantOpen(false)
				})
			})
		}
	}
}

func TestAbandonedKeepAliveDoesNotTakeTheSessionBack(t *testing.T) {
	for step, noticed := range map[string]bool{"east session.head": true, "east session.rebind": false} {
		withRig(t, func(r *rig) {
			first, _ := r.connect("app")
			abandoned, hangUp := r.connect("app")
			current, _ := r.connect("app")
			r.send(first, "OPEN 9000 ID s CONN", "")
			r.before[step] = func() {
				if noticed {
					hangUp()
				}
				r.send(current, "KEEPALIVE s@east CONN", "")
			}
			r.send(abandoned, "KEEPALIVE s@east CONN", "TRYAGAIN")
			hangUp()
			r.wantOpen(true)
		})
	}
}

func TestRepeatedBindingChangesNothing(t *testing.T) {
	withRig(t, func(r *rig) {
		owner, _ := r.connect("app")
		r.send(owner, "OPEN 9000 ID s CONN", "")
		r.down["east session.rebind"] = true
		r.send(owner, "OPEN 9000 ID s CONN", "")
		r.send(owner, "KEEPALIVE s@east CONN", "")
		r.wantOpen(true)
	})
}

// Release 0.5.0 has opened the session, and bound it to a connection of a process that has exited since.
func TestSessionWithoutUserKeepsWorking(t *testing.T) {
	for name, end := range map[string]func(r *rig, c Conn, hangUp func()){
		"closed":       func(r *rig, c Conn, _ func()) { r.send(c, "CLOSE s@east", "") },
		"disconnected": func(_ *rig, _ Conn, hangUp func()) { hangUp() },
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(r *rig) {
				r.in("east", "SESSION.PUT s@east 9000 name meta client 0123456789abcdef-7 0")
				owner, hangUp := r.connect("app")
				other, _ := r.connect("other")
				r.send(owner, "KEEPALIVE s@east CONN", "")
				r.lockInWest("app:lock")
				r.send(owner, "OPEN 9000 ID s", "")
				r.send(other, "CLOSE s@east", "NOPERM")
				r.wantOpen(true)
				sub, errReply := parseHead("s@east", r.in("west", "SESSION.HEAD s@east"))
				if errReply.IsError() || sub.user != "" {
					r.t.Errorf("the sub-session is %+v, want one without a user", sub)
				}

				end(r, owner, hangUp)
				r.wantOpen(false)
				if r.in("west", "EXISTS app:lock").Int != 0 {
					r.t.Error("the session's lock has outlived it")
				}
			})
		})
	}
}

// Once the session is closed in its own group, a "not applied" error would be wrong.
func TestSessionClosedInOnlySomeGroupsReturnsTimeout(t *testing.T) {
	withRig(t, func(r *rig) {
		owner, _ := r.connect("app")
		r.send(owner, "OPEN 9000 ID s", "")
		r.lockInWest("app:lock")
		r.down["west session.retire"] = true
		r.send(owner, "CLOSE s@east", "TIMEOUT")
	})
}

func TestCommandFailsAsNotAppliedIfPermissionCannotBeChecked(t *testing.T) {
	for _, step := range []string{"east session.head", "east session.owns", "west session.owns"} {
		withRig(t, func(r *rig) {
			owner, _ := r.connect("app")
			other, _ := r.connect("other")
			r.send(owner, "OPEN 9000 ID s", "")
			r.lockInWest("app:lock")
			r.down[step] = true
			for _, line := range []string{"CLOSE s@east", "KEEPALIVE s@east CONN", "OPEN 9000 ID s CONN"} {
				r.send(other, line, "CLUSTERDOWN")
			}
			r.wantOpen(true)
		})
	}
}

func TestLeftoversOfAnEarlierSessionSpareTheNextWithItsID(t *testing.T) {
	// reuse ends s@east at home only, as an expiry does, and opens the id again for another user.
	reuse := func(r *rig) {
		r.in("east", "SESSION.STOP s@east expired 200")
		next, _ := r.connect("next")
		r.send(next, "OPEN 9000 ID s", "")
		r.lockInWest("next:lock")
	}
	for name, leftover := range map[string]func(r *rig, owner Conn){
		"its sub-session": func(r *rig, _ Conn) {
			reuse(r)
		},
		"a keep-alive": func(r *rig, owner Conn) {
			r.in("west", "SESSION.STOP s@east expired 200")
			r.after["west session.renew"] = func() { reuse(r) }
			r.send(owner, "KEEPALIVE s@east", "NOSESSION")
		},
		"a close": func(r *rig, owner Conn) {
			r.after["east session.head"] = func() { reuse(r) }
			r.send(owner, "CLOSE s@east", "")
		},
		"a migration that starts to close it": func(r *rig, _ Conn) {
			reuse(r)
			r.CloseSubsession(r.t.Context(), "s@east", "west", "ended")
		},
		"a migration that is about to close it": func(r *rig, _ Conn) {
			r.in("east", "SESSION.STOP s@east expired 200")
			r.before["west session.retire"] = func() { reuse(r) }
			r.CloseSubsession(r.t.Context(), "s@east", "west", "ended")
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(r *rig) {
				owner, hangUp := r.connect("app")
				r.send(owner, "OPEN 9000 ID s CONN", "")
				r.lockInWest("app:lock")
				leftover(r, owner)
				hangUp()
				r.wantOpen(true)
				if old, next := r.in("west", "EXISTS app:lock").Int, r.in("west", "EXISTS next:lock").Int; old != 0 || next != 1 {
					r.t.Errorf("the earlier session has %d locks, and the later one %d; want 0 and 1", old, next)
				}
			})
		})
	}
}
