package history

import (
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

// checkAllowed checks that l has a stale read, that splitAt10 explains it if and only if allowed is set, and that a
// recovery of other groups does not.
func checkAllowed(t *testing.T, l *stalenessLog, allowed bool) {
	t.Helper()
	if got := l.Violations(splitAt10); (len(got) == 0) != allowed {
		t.Errorf("got violations %q; allowed: %t", got, allowed)
	}
	other := splitAt10
	other.Spared = map[string]bool{}
	for _, key := range l.Keys() {
		other.Spared[key] = true
	}
	if len(l.Violations(other)) == 0 {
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
		var now time.Duration
		clock, empty := func() time.Duration { return now }, replying("")
		write := func(t *testing.T, write func(string, func(...string) (resp.Value, error)) error) {
			for _, w := range c.writes {
				now = w.second * time.Second
				must(t, write(w.node, empty))
			}
		}
		t.Run(name+"/fresh", func(t *testing.T) {
			l := NewFreshReadWorkload("k", clock)
			write(t, l.Write)
			now = c.read.second * time.Second
			must(t, l.Read(c.read.node, true, func(args ...string) (resp.Value, error) { return resp.List(resp.Null, resp.Null), nil }))
			checkAllowed(t, &l.stalenessLog, c.allowed)
		})
		t.Run(name+"/READONLY", func(t *testing.T) {
			n := NewStaleReadWorkload("k", clock, time.Second)
			write(t, n.Write)
			now = c.read.second * time.Second
			must(t, n.Reader("r").Step(c.read.node, false, empty))
			checkAllowed(t, &n.stalenessLog, c.allowed)
		})
		t.Run(name+"/cache", func(t *testing.T) {
			now = 0
			w := NewCacheWorkload("k", clock)
			cache := w.Cache()
			must(t, cache.Step(c.read.node, empty, nil))
			write(t, w.Write)
			for ; now <= c.read.second*time.Second; now += time.Second {
				must(t, cache.Step(c.read.node, empty, nil))
			}
			checkAllowed(t, &w.stalenessLog, c.allowed)
		})
	}
}

// A write in the loss window that the recovered group has returned is not lost.
func TestRecoveryDoesNotAllowLossOfValueReadAfterwards(t *testing.T) {
	for reader, allowed := range map[string]bool{"lost": true, "kept": false} {
		now := 11 * time.Second
		l := NewFreshReadWorkload("k", func() time.Duration { return now })
		must(t, l.Write("kept", replying("")))
		now = 20 * time.Second
		must(t, l.Read(reader, false, replying("1")))
		must(t, l.Read("kept", false, replying("")))
		checkAllowed(t, &l.stalenessLog, allowed)
	}
}

func TestRecoveryAllowsConnectionToMissOnlyLostValues(t *testing.T) {
	for _, c := range []struct {
		first   visit // the connection sees a value, which it misses at 60 s
		allowed bool
	}{
		{visit{"kept", 9}, false},
		{visit{"kept", 11}, true},
		{visit{"kept", 20}, false},
		{visit{"lost", 20}, true},
		{visit{"lost", 36}, false},
	} {
		for _, own := range []bool{false, true} {
			var now time.Duration
			n := NewStaleReadWorkload("k", func() time.Duration { return now }, time.Hour)
			must(t, n.Write("kept", replying("")))
			now = c.first.second * time.Second
			r := n.Reader("r")
			if !own {
				must(t, r.Step(c.first.node, false, replying("1")))
			}
			must(t, r.Step(c.first.node, own, func(args ...string) (resp.Value, error) {
				if args[0] == "GET" {
					now = 60 * time.Second
				}
				return replying("")(args...)
			}))
			checkAllowed(t, &n.stalenessLog, c.allowed)
		}
	}
}
