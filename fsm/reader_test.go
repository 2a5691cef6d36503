package fsm

import (
	"fmt"
	"strconv"
	"testing"

	"phonond/redisproto/command"
)

// A long read must run on a clone of the state, so that it does not block Apply.
func TestLongReadsHoldNobodyUp(t *testing.T) {
	commands := DataCommands()
	r := newRig(t)
	fill := func(n int) {
		for i := range n {
			name := strconv.Itoa(i)
			r.do("SET", "key"+name, name)
			r.do("HSET", "h", name, name)
			r.do("RPUSH", "l", name)
		}
	}
	check := func(want bool, calls ...command.Call) {
		for _, c := range calls {
			from, apart := r.m.Reader([]command.Call{commands.Call("GET", "h"), c})
			before := fmt.Sprint(from.Read(c))
			if apart {
				r.do("SET", "another", "x")
				r.do("HSET", "h", "another", "x")
				r.do("RPUSH", "l", "another")
			}
			if after := fmt.Sprint(from.Read(c)); apart != want || after != before {
				t.Errorf("%s: apart is %t, and later the reply is another: %t", c.Args, apart, after != before)
			}
		}
	}
	fill(5)
	check(false, commands.Call("KEYS", "*"), commands.Call("HGETALL", "h"))
	fill(many)
	check(true, commands.Call("KEYS", "*"), commands.Call("HGETALL", "h"), commands.Call("LRANGE", "l", "0", "-1"), commands.Call("SCAN", "0", "COUNT", "9999"))
	check(false, commands.Call("GET", "key1"), commands.Call("HGET", "h", "1"), commands.Call("LLEN", "l"))
}
