package fsm

import (
	"fmt"
	"testing"

	"phonond/redisproto/command"
)

// BenchmarkMigration measures each step of migrating batches of 3,000 keys out of a group with 300,000.
func BenchmarkMove(b *testing.B) {
	const all, piece = 300_000, 3000
	rigs := map[string]*rig{}
	for _, group := range []string{"eu", "us"} {
		c := movesConfig()
		c.Group = group
		rigs[group] = &rig{t: b, m: New(c)}
		rigs[group].apply(Request{Kind: OpenOrigin, Origin: testOrigin, Node: "n1"})
	}
	from, to := rigs["eu"], rigs["us"]
	for i := 0; i < all; {
		var calls []command.Call
		for range 1000 {
			calls = append(calls, callOf(0, "SET", fmt.Sprint("m:", i), fmt.Sprint("value ", i)))
			i++
		}
		from.run(calls...)
	}
	for _, r := range rigs {
		r.do("MOVE.BEGIN", "1", "m to us")
	}
	from.do("MOVE.CLOSE", "1", "100")
	content := from.m.Backup()
	pieces, blocks := make([][]KeyName, all/piece), make([]string, all/piece)
	for i := range all {
		pieces[i%len(pieces)] = append(pieces[i%len(pieces)], KeyName{0, fmt.Sprint("m:", i)})
	}
	for i, keys := range pieces {
		for block := range content.MoveBlocks(BackupBlock, keys) {
			blocks[i] = string(block)
		}
	}
	run := func(name string, f func(i int)) {
		b.Run(name, func(b *testing.B) {
			for i := 0; b.Loop(); i++ {
				f(i % len(pieces))
			}
		})
	}
	run("look", func(int) { content.Leaves(func(KeyName, string, int, int64) bool { return true }) })
	run("encode", func(i int) {
		for range content.MoveBlocks(BackupBlock, pieces[i]) {
		}
	})
	run("load", func(i int) { to.do(MoveLoad, "1", blocks[i]) })
	run("load and clear", func(i int) {
		to.do(MoveLoad, "1", blocks[i])
		args := []string{"MOVE.CLEAR", "1", "0", "0"}
		for _, k := range pieces[i] {
			args = append(args, k.Key)
		}
		from.do(args...)
		from.do(MoveLoad, "1", blocks[i])
	})
}
