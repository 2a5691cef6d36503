package history

import (
	"io"
	"testing"
	"time"

	"phonond/redisproto/resp"
)

// splitAt10 is a recovery in which node "lost" rejoins at 35 s, and node "slow" at 50 s.
var splitAt10 = Recovery{
	LossFrom: 10 * time.Second, Partitioned: 12 * time.Second, Healed: 30 * time.Second,
	Rejoined: map[string]time.Duration{"lost": 35 * time.Second, "slow": 50 * time.Second},
}

// visit is a request through a node, at a time in seconds.
type visit struct {
	node   string
	second time.Duration
}

// replying returns a fake node that answers every GET with value, and sends no invalidations.
func replying(value string) func(args ...string) (resp.Value, error) {
	return func(args ...string) (resp.Value, error) {
		if args[0] == "GET" {
			return resp.Str(value), nil
		}
		return resp.OK, nil
	}
}

// checkAllowed checks that w has a stale read, that splitAt10 explains it if and only if allowed is set, and that a
// recovery of other groups does not.
func checkAllowed(t *testing.T, w *CacheWorkload, allowed bool) {
	t.Helper()
	if got := w.Violations(splitAt10); (len(got) == 0) != allowed {
		t.Errorf("got violations %q; allowed: %t", got, allowed)
	}
	other := splitAt10
	other.Spared = map[string]bool{}
	for _, key := range w.Keys() {
		other.Spared[key] = true
	}
	if len(w.Violations(other)) == 0 {
		t.Error("got no violation for a key whose group was not recovered")
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestRecoveryAllowsOnlyDocumentedStaleReads(t *testing.T) {
	for name, c := range map[string]struct {
		writes  []visit
		read    visit // misses all writes
		allowed bool
	}{
		"lost side during the partition":     {[]visit{{"kept", 15}}, visit{"lost", 25}, true},
		"lost side until it rejoins":         {[]visit{{"kept", 15}}, visit{"lost", 35}, true},
		"lost side before the partition":     {[]visit{{"kept", 1}}, visit{"lost", 11}, false},
		"lost side after it has rejoined":    {[]visit{{"kept", 15}}, visit{"lost", 36}, false},
		"surviving side":                     {[]visit{{"kept", 15}}, visit{"kept", 25}, false},
		"write in the loss window":           {[]visit{{"kept", 11}}, visit{"kept", 60}, true},
		"write before the loss window":       {[]visit{{"lost", 9}}, visit{"kept", 60}, false},
		"write of the lost side":             {[]visit{{"lost", 34}}, visit{"kept", 60}, true},
		"write of a rejoined node":           {[]visit{{"lost", 36}}, visit{"kept", 60}, false},
		"durable write before a lost one":    {[]visit{{"kept", 9}, {"lost", 20}}, visit{"kept", 60}, false},
		"durable write after a lost one":     {[]visit{{"lost", 20}, {"kept", 21}}, visit{"kept", 60}, false},
		"lost writes on both sides in a row": {[]visit{{"kept", 11}, {"slow", 45}}, visit{"kept", 60}, true},
	} {
		t.Run(name, func(t *testing.T) {
			var now time.Duration
			w := NewCacheWorkload("k", func() time.Duration { return now })
			cache, empty := w.Cache(), replying("")
			must(t, cache.Step(c.read.node, empty, nil))
			for _, write := range c.writes {
				now = write.second * time.Second
				must(t, w.Write(write.node, empty))
			}
			for ; now <= c.read.second*time.Second; now += time.Second {
				must(t, cache.Step(c.read.node, empty, nil))
			}
			checkAllowed(t, w, c.allowed)
		})
	}
}

// A write in the loss window that the recovered group has returned is not lost.
func TestRecoveryDoesNotAllowLossOfValueReadAfterwards(t *testing.T) {
	for reader, allowed := range map[string]bool{"lost": true, "kept": false} {
		now := 11 * time.Second
		w := NewCacheWorkload("k", func() time.Duration { return now })
		cache, empty := w.Cache(), replying("")
		must(t, cache.Step("kept", empty, nil))
		if w.Write("kept", func(...string) (resp.Value, error) { return resp.Value{}, io.EOF }) == nil {
			t.Fatal("got no error from a write whose connection broke")
		}
		now = 20 * time.Second
		must(t, w.Write(reader, replying("1"))) // reads the key, because the write's outcome is unknown
		for ; now <= time.Minute; now += time.Second {
			must(t, cache.Step("kept", empty, nil))
		}
		checkAllowed(t, w, allowed)
	}
}
