package integration

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/group"
	"phonond/fsm"
	"phonond/redisproto/resp"
)

// largeSession is a session that takes several log entries to close. It holds the locks big:00000 and so on,
// and a reference, which is released last.
type largeSession struct {
	*Cluster
	id           string
	owner, other *Client
}

const largeLocks = 32 * fsm.DrainLimit

func largeLock(i int) string { return fmt.Sprintf("big:%05d", i) }

// openLarge opens a largeSession with the ID "large" through a node. It then adds network latency, so that a
// test can act between the entries.
func (c *Cluster) openLarge(node string, options ...string) largeSession {
	s := largeSession{Cluster: c, owner: c.Client(node), other: c.Client("east-2")}
	s.id = s.owner.Do(append([]string{"SESSION.OPEN", "20000", "ID", "large"}, options...)...).Str
	commands := [][]string{{"REF.ACQUIRE", "big:resource", "me", "SESSION", s.id}}
	for i := 0; i < largeLocks; {
		multi := []string{"LOCK.MULTI", "250"}
		for range 250 {
			multi, i = append(multi, largeLock(i)), i+1
		}
		commands = append(commands, append(multi, "me", "0", "SESSION", s.id))
	}
	for _, v := range s.owner.Pipeline(commands...) {
		if v.Kind != resp.Array {
			c.t.Errorf("acquisition = %+v, want a grant", v)
		}
	}
	for _, regions := range [][2]string{{"east", "east"}, {"east", "west"}, {"west", "west"}} {
		c.Net.Latency(regions[0], regions[1], 120*time.Millisecond)
	}
	return s
}

func (s largeSession) released() bool {
	v := s.other.Do("REF.COUNT", "big:resource")
	return v.Kind == resp.Integer && v.Int == 0
}

// awaitDraining waits until the closing session has released some of its locks, and fails if none is left.
func (s largeSession) awaitDraining() {
	s.t.Helper()
	s.Wait("the first lock to be released", func() bool { return lockOwner(s.other, largeLock(0)) == "" })
	if s.released() {
		s.t.Fatal("all grants were released in one entry, want several")
	}
}

// finish waits until nothing is held, and checks the replicas.
func (s largeSession) finish() {
	s.t.Helper()
	s.Wait("the reference to be released", s.released)
	s.Wait("all locks to be released", func() bool {
		v := s.other.Do("KEYS", "big:0*")
		return v.Kind == resp.Array && len(v.Elems) == 0
	})
	s.owner.Close()
	s.other.Close()
	s.CheckDigests()
}

// TestSessionWithManyLocksIsReleasedOverSeveralLogEntries ends a session with many locks in each possible way, in its own
// group and in another. Other clients must be served between the log entries that release the locks, the
// session must stay closed, and a waiter must get its last lock.
//
//test:long
func TestSessionWithManyLocksIsReleasedOverSeveralLogEntries(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ node, end string }{
		"close":                         {"east-1", "close"},
		"close with a sub-session":      {"west-1", "close"},
		"expiry":                        {"east-1", ""},
		"disconnect with a sub-session": {"west-1", "CONN"},
	} {
		t.Run(name, func(t *testing.T) {
			withSpreadKeys(t, func(t *testing.T, c *Cluster) {
				admin := c.Client(tt.node)
				defer admin.Close()
				c.WaitLevel(admin)
				c.Place(admin, "PREFIX", "big:", "east")
				c.Wait("the node to route by the rule", func() bool {
					return !admin.Do("SUNION", largeLock(0), largeLock(1), largeLock(2)).IsError()
				})
				s := c.openLarge(tt.node, strings.Fields(strings.TrimPrefix(tt.end, "close"))...)
				waiter := c.Async("east-1", "LOCK.ACQUIRE", largeLock(largeLocks-1), "next", "60000", "WAIT", "0")
				var closed <-chan resp.Value
				s.owner.Close()
				if tt.end == "close" {
					closed = c.Async(tt.node, "SESSION.CLOSE", s.id)
				}
				s.awaitDraining()
				if v := s.other.Do("SET", "big:other", "x"); v.Str != "OK" || s.released() || len(closed) > 0 {
					t.Errorf("SET = %+v; want it served while the session drains, before SESSION.CLOSE returns", v)
				}
				for _, call := range [][]string{{"SESSION.KEEPALIVE", s.id}, {"LOCK.ACQUIRE", "big:new", "me", "0", "SESSION", s.id}} {
					if v := s.other.Do(call...); !strings.HasPrefix(v.Str, "NOSESSION ") {
						t.Errorf("%v = %+v, want NOSESSION", call, v)
					}
				}
				if closed != nil {
					if v := <-closed; v.Int != 1 || !s.released() {
						t.Errorf("SESSION.CLOSE has replied before all was released: %+v", v)
					}
				}
				granted := <-waiter
				if len(granted.Elems) != 3 {
					t.Fatalf("the waiter got %+v, want a grant", granted)
				}
				s.other.Do("LOCK.RELEASE", largeLock(largeLocks-1), fmt.Sprint(granted.Elems[0].Int))
				s.finish()
			}, twoByTwo...)
		})
	}
}

//test:long
func TestSessionWithManyLocksIsFullyReleasedUnderFaults(t *testing.T) {
	t.Parallel()
	for name, disturb := range map[string]func(s largeSession){
		"leader crash": func(s largeSession) { s.Crash("east-1") },
		"restart of all nodes": func(s largeSession) {
			// Replicas take a snapshot each second, so they restart from one with a half-released session.
			s.Wait("half of the locks to be released", func() bool { return lockOwner(s.other, largeLock(largeLocks/2)) == "" })
			s.crashAll()
			s.StartAll()
		},
		"migration of its keys": func(s largeSession) { s.Place(s.other, "PREFIX", "big:", "west") },
		"reopening with the same ID": func(s largeSession) {
			if v := s.other.Do("SESSION.OPEN", "20000", "ID", "large"); v.Str != s.id || !s.released() {
				s.t.Errorf("SESSION.OPEN has replied before all was released: %+v", v)
			}
			s.other.Do("LOCK.ACQUIRE", "new", "me", "0", "SESSION", s.id)
			if owns := s.other.Do("SESSION.INFO", s.id).Field("owns"); len(owns.Elems) != 1 {
				s.t.Errorf("the new session holds %d keys, want 1", len(owns.Elems))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			snapshots := func(c *Cluster) {
				c.Limits = func(l *group.Limits) { l.SnapshotEntries, l.TrailingBytes, l.TrailingEntries = 2, 1, 16 }
			}
			withSetup(t, snapshots, func(t *testing.T, c *Cluster) {
				c.Transfer("east", "east-1")
				s := c.openLarge("east-1", "CONN")
				s.owner.Close()
				s.awaitDraining()
				disturb(s)
				s.other.Close()
				s.other = c.Client("east-2")
				s.finish()
			}, twoByTwo...)
		})
	}
}
