package fsm

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"phonond/fsm/internal/heapsize"
	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

// For sets of very different sizes, the union, intersection and difference must match a map-based model, and
// leave the inputs unchanged.
func TestSetUnionInterDiffMatchMapModel(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 1))
	r := newHarness(t)
	for range 300 {
		names, models := []string{}, []map[string]bool{}
		for i := range 1 + rnd.IntN(4) {
			model := map[string]bool{}
			for range []int{0, 1, 5, 60, 1000}[rnd.IntN(5)] {
				model[fmt.Sprint("m", rnd.IntN(1200))] = true
			}
			names, models = append(names, fmt.Sprint("s", i)), append(models, model)
			r.do("DEL", names[i])
			if len(model) > 0 {
				r.do(append([]string{"SADD", names[i]}, slices.Collect(maps.Keys(model))...)...)
			}
		}
		union, inter, diff := map[string]bool{}, map[string]bool{}, map[string]bool{}
		for _, model := range models {
			maps.Copy(union, model)
		}
		for member := range models[0] {
			inter[member] = !slices.ContainsFunc(models, func(m map[string]bool) bool { return !m[member] })
			diff[member] = !slices.ContainsFunc(models[1:], func(m map[string]bool) bool { return m[member] })
		}
		for op, want := range map[string]map[string]bool{"SUNION": union, "SINTER": inter, "SDIFF": diff} {
			maps.DeleteFunc(want, func(_ string, in bool) bool { return !in })
			wantMembers(t, r, want, append([]string{op}, names...)...)
			wantReply(t, r.do(append([]string{op + "STORE", "result"}, names...)...), resp.Int(len(want)))
			r.do("SADD", "result", "new") // must not change the sources
			want["new"] = true
			wantMembers(t, r, want, "SMEMBERS", "result")
			result := r.m.ks[0].keys.Get([]byte("result")).Val.Object().(object.Set)
			bytes := int64(heapsize.Set)
			for _, n := range result.Listed(nil) {
				bytes += heapsize.Member + heapsize.Text(n.Name)
			}
			if result.Len() != len(want) || result.Bytes() != bytes {
				t.Fatalf("%s: got %d members in %d bytes, want %d in %d", op, result.Len(), result.Bytes(), len(want), bytes)
			}
		}
		for i, name := range names {
			wantMembers(t, r, models[i], "SMEMBERS", name)
		}
	}
}

func wantMembers(t *testing.T, r *harness, want map[string]bool, call ...string) {
	t.Helper()
	var got []string
	for _, e := range r.do(call...).Elems {
		got = append(got, e.Str)
	}
	slices.Sort(got)
	if w := slices.Sorted(maps.Keys(want)); !slices.Equal(got, w) {
		t.Fatalf("%s: members differ from the model (got %d, want %d)", strings.Join(call, " "), len(got), len(w))
	}
}
