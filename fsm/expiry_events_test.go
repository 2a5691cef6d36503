package fsm

import (
	"fmt"
	"strings"
	"testing"

	"phonond/redisproto/command"
)

// After an election, more keys may have expired than one entry deletes. A command that touches one of the
// remaining keys must neither duplicate nor drop its "expired" event.
func TestHiddenKeyExpiresOnce(t *testing.T) {
	for _, create := range []string{"SET k v PX 20", "SET k v NX PX 20", "LOCK.ACQUIRE k old 20"} {
		for _, text := range []string{
			"GET k", "SET k v", "SET k v NX PX 60000", "SET k v XX", "INCR k", "APPEND k v", "RPUSH k v", "HSET k f v",
			"DEL k", "GETDEL k", "PERSIST k", "PEXPIRE k 60000", "MSET k 1 k 2", "RENAME other k", "COPY other k", "SUNIONSTORE k none",
			"LOCK.ACQUIRE k new 60000", "SEM.ACQUIRE k new 2 60000", "INCRBYFLOAT k nan",
		} {
			r := newRig(t)
			r.m.cfg.Events = func() EventClass { return EventAll | EventNew }
			call := func(text string) command.Call { return r.m.cfg.Table.Call(strings.Fields(text)...) }
			calls := []command.Call{call("SET other v"), call(create)}
			for i := range maxExpiries {
				calls = append(calls, call(fmt.Sprintf("SET earlier:%d v PX 10", i)))
			}
			r.run(calls...)
			r.clock += 100
			expired := 0
			for _, c := range []command.Call{call(text), call("GET other")} {
				r.run(c)
				for _, e := range r.m.TakeEvents() {
					if e.Name == "expired" && e.Key == "k" {
						expired++
					}
				}
			}
			if expired != 1 {
				t.Errorf("%s, then %s: %d expired events", create, text, expired)
			}
		}
	}
}
