package fsm

import (
	"testing"

	"phonond/redisproto/command"
)

// BenchmarkBackup measures encoding a backup, per key.
func BenchmarkBackup(b *testing.B) {
	r := filled(b, 200_000)
	b.ResetTimer()
	for n := 0; n < b.N; {
		for range r.m.Backup().Blocks(BackupBlock) {
		}
		n += 200_000
	}
}

// BenchmarkLoadBackup measures loading a backup into an empty machine, per key.
func BenchmarkLoadBackup(b *testing.B) {
	r := filled(b, 20_000)
	var raw []byte
	for block := range r.m.Backup().Blocks(BackupBlock) {
		items, err := block.Items()
		if err != nil {
			b.Fatal(err)
		}
		for _, i := range items {
			raw = append(raw, i.Raw...)
		}
	}
	b.ResetTimer()
	for n := 0; n < b.N; n += 20_000 {
		to := newRig(b)
		to.run(command.Call{Args: [][]byte{[]byte(LoadBackup), raw}})
	}
}
