package route

import "testing"

// BenchmarkRequest measures one command on the leader's node and forwarded from another node.
func BenchmarkRequest(b *testing.B) {
	r := newHarness(b)
	defer r.close()
	r.start("e", "x")
	key := r.keyIn("east", 0)
	for _, via := range [][2]string{{"local", "e"}, {"forwarded", "x"}} {
		for _, args := range [][]string{{"SET", key, "v"}, {"GET", key}} {
			b.Run(via[0]+"/"+args[0], func(b *testing.B) {
				for n, list := r.nodes[via[1]], calls(args); b.Loop(); {
					if v := n.Do(b.Context(), list)[0]; v.IsError() {
						b.Fatal(v.Str)
					}
				}
			})
		}
	}
}
