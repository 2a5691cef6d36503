package e2e

import (
	"fmt"
	"testing"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// A client acquires a lock behind a slow Lua script, while another keeps acquiring locks of its own. All tokens come
// from one counter, so none may be granted twice.
func TestLockBehindSlowScriptGetsItsOwnToken(t *testing.T) {
	t.Parallel()
	c := startRegions(t, []proctest.Region{{Name: "east", Nodes: 3}})
	slow, other := dial(t, c.Nodes()[0].RESP), dial(t, c.Nodes()[1].RESP)
	script := []string{"EVAL", "local n = 0 for i = 1, 3000000 do n = n + i end return 1", "0"}
	for name, commands := range map[string][][]string{
		"pipeline":    {script, {"LOCK.ACQUIRE", "pipeline", "slow", "600000"}},
		"transaction": {{"MULTI"}, script, {"LOCK.ACQUIRE", "transaction", "slow", "600000"}, {"EXEC"}},
	} {
		do(t, slow, script...)
		done := make(chan []resp.Value, 1)
		go func() {
			replies, err := slow.MustPipe(commands)
			if err != nil {
				t.Error(err)
			}
			done <- replies
		}()
		granted := map[int64]bool{}
		for i := 0; len(done) == 0; i++ {
			granted[do(t, other, "LOCK.ACQUIRE", fmt.Sprint(name, i), "other", "600000").Elems[0].Int] = true
		}
		replies := <-done
		if t.Failed() {
			t.FailNow()
		}
		grant := replies[len(replies)-1]
		if name == "transaction" {
			grant = grant.Elems[1]
		}
		token := grant.Elems[0].Int
		if held := do(t, other, "LOCK.CHECK", name, fmt.Sprint(token)).Int; held != 1 || granted[token] {
			t.Errorf("%s: LOCK.CHECK of token %d = %d, also granted to the other client: %v", name, token, held, granted[token])
		}
	}
}
