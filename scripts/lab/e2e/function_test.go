package e2e

import (
	"errors"
	"strings"
	"testing"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// TestFunctionKillWorksFromAnotherNode checks that FUNCTION STATS and FUNCTION KILL on one node reach a
// function that runs on another.
func TestFunctionKillWorksFromAnotherNode(t *testing.T) {
	t.Parallel()
	c := startRegions(t, []proctest.Region{{Name: "east", Nodes: 3}})
	leader, other := c.Nodes()[0], c.Nodes()[1]
	must(t, leader.TakeLeadership(within(t, timeout), "east"))
	caller, admin := dial(t, leader.RESP), dial(t, other.RESP)
	// The function is on one line, because the error names the line at which it was killed.
	const library = "#!lua name=l\n" +
		"redis.register_function('endless', function(keys) " +
		"redis.call('set', keys[1], 'x') while true do redis.sha1hex('') end end)"
	// Functions are rejected until all nodes have reported that they support them.
	must(t, proctest.Until(within(t, timeout), func() error {
		v, err := admin.Do("FUNCTION", "LOAD", "REPLACE", library)
		if err == nil && v.IsError() {
			err = errors.New(v.Str)
		}
		return err
	}))
	call := func() <-chan resp.Value {
		reply := make(chan resp.Value, 1)
		go func() {
			v, err := caller.Do("FCALL", "endless", "1", "k")
			if err != nil {
				t.Error(err)
			}
			reply <- v
		}()
		return reply
	}
	reply := call()
	must(t, proctest.Until(within(t, timeout), func() error {
		select {
		case v := <-reply:
			if !strings.HasPrefix(v.Str, "ERR script exceeded its limit of ") {
				t.Fatal(v)
			}
			reply = call() // call again: the function hit its time limit before the test could observe it
		default:
		}
		f := do(t, admin, "FUNCTION", "STATS").Field("running_script")
		if f.Field("name").Str != "endless" || len(f.Field("command").Elems) != 4 {
			return errors.New("FUNCTION STATS shows no running function")
		}
		if v := do(t, admin, "FUNCTION", "KILL"); v.Str != "OK" {
			return errors.New(v.Str)
		}
		return nil
	}))
	if v, want := <-reply, "ERR Script killed by user with SCRIPT KILL... script: endless, on @user_function:2."; v.Str != want {
		t.Errorf("FCALL = %v, want %s", v, want)
	}
	if v := do(t, admin, "EXISTS", "k"); v.Int != 0 {
		t.Error("the write of a killed function was applied")
	}
}
