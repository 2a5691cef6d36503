//go:build unix

package mixing

import (
	"flag"
	"fmt"
	"os/exec"
	"testing"

	"phonond/scripts/harness/testtool"
)

var (
	first = flag.Uint64("first", 1, "the first seed")
	seeds = flag.Uint64("seeds", 1, "how many seeds to run")
)

func TestMixUpsAreRefusedAndEachEventIsStoredOnce(t *testing.T) {
	testtool.Need(t, "sqlite3", "cc", "/usr/bin/python3")
	if exec.Command("/usr/bin/python3", "-c", "import redis").Run() != nil {
		testtool.Missing(t, "python3-redis")
	}
	programs, err := Build(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	for seed := *first; seed < *first+*seeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			if _, err := Run(t.Context(), programs, seed, t.TempDir()); err != nil {
				t.Fatalf("%v\nrepeat it with: make mixups MIXUPS='-first %d'", err, seed)
			}
		})
	}
}
