package storage

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// After Preallocate, the vote file has no holes, so that a vote can be stored on a full disk.
func TestPreallocateFillsHolesInVoteFile(t *testing.T) {
	for _, kind := range []string{KindBolt, KindWAL} {
		dir := t.TempDir()
		file := voteFile(kind, dir)
		must(t, os.MkdirAll(filepath.Dir(file), 0o700))
		must(t, os.WriteFile(file, []byte("votes"), 0o600))
		must(t, os.Truncate(file, 1<<20))
		for range 2 {
			must(t, Preallocate(dir))
		}
		info, err := os.Stat(file)
		if err != nil || info.Size() != 1<<20 || info.Sys().(*syscall.Stat_t).Blocks*512 < info.Size() {
			t.Errorf("%s: file has %d bytes but only %d are allocated (error %v)", kind, info.Size(), info.Sys().(*syscall.Stat_t).Blocks*512, err)
		}
		if b, err := os.ReadFile(file); err != nil || !strings.HasPrefix(string(b), "votes") {
			t.Errorf("%s: file starts with %.9q (error %v), want its original contents", kind, b, err)
		}
	}
}
