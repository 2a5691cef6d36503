package fsm

import (
	"strings"
	"testing"

	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
	"phonond/scripts/harness/proctest"
)

// Key extraction for SORT and GEORADIUS must match COMMAND GETKEYS, which looks only for STORE and STOREDIST,
// even if other arguments are invalid.
func TestSortAndGeoRadiusKeysMatchRedis(t *testing.T) {
	c := connect(t, proctest.RunRedis(t), 2)
	for _, line := range []string{
		"sort k", "sort k store d", "sort k STORE", "sort k store d store e", "sort k store d store", "sort k nosuch store d",
		"sort k by store d", "sort k get store d", "sort k limit store d", "sort k limit 0 store d", "sort k limit 0 1 store d",
		"sort k limit x y store d alpha", "sort k store limit 0 1", "sort k store store store d", "sort k by", "sort k get",
		"georadius k 1 2 3 km",
		"georadius k 1 2 3 km store d",
		"georadius k 1 2 3 km count 1 STOREDIST d asc",
		"georadius k 1 2 3 km storedist d store e",
		"georadius k 1 2 3 km store", "georadius k 1 2 3 store d", "georadius k 1 2 store store d",
		"georadius k 1 2 3 km store storedist e",
		"georadius_ro k 1 2 3 km store d",
		"georadiusbymember k m 3 km store d",
		"georadiusbymember k m 3 store d",
		"georadiusbymember k m 3 km x store d storedist",
	} {
		args := strings.Fields(line)
		want := c.must(t, append([]string{"COMMAND", "GETKEYS"}, args...)...)
		call := callOf(0, args...).Args
		keys, _ := DataCommands().Lookup(call).Keys(nil, call)
		var elems []resp.Value
		for _, k := range keys {
			elems = append(elems, resp.Str(string(k)))
		}
		if got := resp.List(elems...); string(respcodec.AppendReply(nil, got, 2)) != string(respcodec.AppendReply(nil, want, 2)) {
			t.Errorf("%s: got %v, want %v", line, got, want)
		}
	}
}

// In a script, Redis sorts a set even with BY nosort. The expected replies come from Redis 7.0.15.
func TestSortByNosortInScriptSortsSets(t *testing.T) {
	r := newHarness(t)
	r.do("SADD", "s", "c", "a", "b", "10", "9")
	f := r.m.Fork(0, 0)
	for line, want := range map[string]string{
		"SORT s BY nosort":              "10 9 a b c",
		"SORT_RO s BY nosort DESC":      "c b a 9 10",
		"SORT s BY nosort LIMIT 1 2":    "9 a",
		"SORT s BY nosort GET # GET no": "10 9 a b c",
	} {
		var got []string
		for _, e := range f.TryInScript(callOf(0, strings.Fields(line)...)).Elems {
			if e.Kind != resp.Nil {
				got = append(got, e.Str)
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: %q, want %s", line, got, want)
		}
	}
}
