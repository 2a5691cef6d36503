package virtualtime

import (
	cryptorand "crypto/rand"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"

	"phonond/scripts/harness/replay"
)

// choices returns what the runtime has chosen in one bubble.
func choices(t *testing.T) map[string]string {
	got := map[string]string{}
	Test(t, func(*testing.T) {
		var wg sync.WaitGroup
		keys := map[int]bool{}
		for i := range 30 {
			keys[i] = true
			wg.Go(func() { got["goroutines"] += fmt.Sprint(" ", i) })
		}
		wg.Wait()
		for key := range keys {
			got["map order"] += fmt.Sprint(" ", key)
		}
		got["jitter"], got["id"] = fmt.Sprint(rand.Int64()), cryptorand.Text()
	})
	return got
}

func TestSeedDecidesEveryChoice(t *testing.T) {
	if !replay.Exact {
		t.Skip(`needs the runtime of "make test"`)
	}
	first, other := choices(t), choices(t)
	runs[t.Name()].bubbles = 0
	for what, again := range choices(t) {
		if again != first[what] || again == other[what] {
			t.Errorf("%s: one seed gives %s and then %s, and another %s", what, first[what], again, other[what])
		}
	}
}

func TestMapWithManyPointerKeysKeepsThem(t *testing.T) {
	Test(t, func(t *testing.T) {
		keys, index := make([]int, 3000), map[*int]int{}
		for i := range keys {
			index[&keys[i]] = i
		}
		for i := range keys {
			if got, ok := index[&keys[i]]; !ok || got != i {
				t.Fatalf("key %d has the value %d, %v", i, got, ok)
			}
		}
	})
}

func TestCommandNeedsNoFurtherQuoting(t *testing.T) {
	t.Run("it's 2+2", func(t *testing.T) {
		const want = "make test SEED=7 TESTED=./scripts/harness/virtualtime TESTFLAGS='-run=^TestCommandNeedsNoFurtherQuoting/it.s_2.2'"
		if got := command(t, "7", ""); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	})
}
