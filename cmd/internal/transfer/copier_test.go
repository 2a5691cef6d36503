package transfer

import (
	"context"
	"errors"
	"io/fs"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/cluster/test/clustertest"
)

// twoPages is a source with two pages in each database.
type twoPages struct{ source }

func (twoPages) page(_ context.Context, at scanPosition) ([]item, uint64, error) {
	return nil, 1 - at.Cursor, nil
}

func TestResumeSkipsRangeThatSpansDatabases(t *testing.T) {
	c := New(Options{})
	c.from, c.dbs = twoPages{}, []int{0, 1, 2, 5}
	c.state.Done = []scanRange{{To: scanPosition{DB: 2, Cursor: 1}}}
	pages := make(chan page, 8)
	if err := c.scan(t.Context(), pages); err != nil {
		t.Fatal(err)
	}
	close(pages)
	var got []scanPosition
	for p := range pages {
		got = append(got, p.from)
	}
	if want := []scanPosition{{DB: 2, Cursor: 1}, {DB: 5}, {DB: 5, Cursor: 1}}; !slices.Equal(got, want) {
		t.Errorf("pages = %v, want %v", got, want)
	}
}

// The state must cover exactly the completed pages, whatever their order.
func TestCheckpointRecordsScanPagesCompletedInAnyOrder(t *testing.T) {
	const pages = 200
	c := New(Options{})
	ended := [pages]bool{}
	for n, i := range rand.Perm(pages) {
		c.pageDone(page{
			from: scanPosition{Cursor: uint64(i)},
			to:   scanPosition{Cursor: uint64(i + 1)},
			part: &c.parts[0],
		}, Tally{Keys: 1})
		ended[i] = true
		if got := c.state.sum().Keys; got != int64(n+1) || c.all.Keys != got {
			t.Fatalf("%d pages have ended: the state has %d, all %d", n+1, got, c.all.Keys)
		}
		covered := 0
		for _, d := range c.state.Done {
			for at := d.From.Cursor; at < d.To.Cursor; at++ {
				covered++
				if !ended[at] {
					t.Fatalf("page %d has not ended: %+v", at, c.state.Done)
				}
			}
		}
		if covered != n+1 {
			t.Fatalf("%d pages have ended, the state covers %d", n+1, covered)
		}
	}
	if len(c.state.Done) != 1 {
		t.Errorf("state has %d ranges, want 1", len(c.state.Done))
	}
}

func TestBatchesRespectSizeLimit(t *testing.T) {
	small, half, large := item{size: 100}, item{size: largeBytes}, item{size: largeBytes + 1, large: true}
	for _, tt := range []struct {
		items []item
		want  string
	}{
		{nil, ""},
		{[]item{small, small}, "2"},
		{[]item{large, small, small, large, large, small}, "1 2 1 1 1"},
		{[]item{half, half, half, half, half, small}, "4 2"},
	} {
		var sizes []string
		all := 0
		for _, b := range batches(tt.items) {
			sizes = append(sizes, string(rune('0'+len(b))))
			for _, it := range b {
				if it != tt.items[all] {
					t.Errorf("%v: item %d is out of order", tt.items, all)
				}
				all++
			}
		}
		if got := strings.Join(sizes, " "); got != tt.want || all != len(tt.items) {
			t.Errorf("%v: batches of %s, not %s", tt.items, got, tt.want)
		}
	}
}

// RENAME requires the temporary key to be in the same slot as the final key. For the key {} that is impossible.
func TestTempKeyHashesToSameSlotAsFinalKey(t *testing.T) {
	for _, key := range []string{"User.123", "{tag}key", "a{tag}{b}", "a{b", "phonon_", "{}"} {
		if temp := tempKey(key); temp == key || key != "{}" && !clustertest.SameSlot(temp, key) {
			t.Errorf("tempKey(%s) = %s, want another key in the same slot", key, temp)
		}
	}
	// a delayed chunk from the first attempt must not land in the second attempt's value
	if first := tempKey("key"); first == tempKey("key") {
		t.Error("tempKey returned the same name twice")
	}
}

// errorReply is an error reply.
type errorReply string

func (a errorReply) Error() string { return string(a) }
func (errorReply) RedisError()     {}

// An error that a concurrent write may have caused is retried; a permanent one is not.
func TestOnlyTransientErrorsAreRetried(t *testing.T) {
	for text, want := range map[string]bool{
		"WRONGTYPE Operation against a key holding the wrong kind of value": true,
		"NOPERM this user has no permissions":                               false,
	} {
		if got := retryable(errorReply(text)); got != want {
			t.Errorf("%s: %v", text, got)
		}
	}
}

// All workers together log one retry message per RetryTimeout.
func TestRetryMessageIsRateLimited(t *testing.T) {
	said := 0
	c := New(Options{Log: func(string) { said++ }})
	now := time.Now()
	for _, at := range []time.Duration{0, time.Second, c.o.RetryTimeout} {
		c.reportRetry(now.Add(at), errorReply("LOADING"))
	}
	if said != 2 {
		t.Errorf("retry message logged %d times, want 2", said)
	}
}

// A server that expects TLS accepts the connection and never replies. ErrTimeout lets phononctl suggest that
// cause.
func TestUnresponsiveServerYieldsErrTimeout(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	m, err := connect(t.Context(), Server{Name: "it", Open: func(int, ConnectHook) *redis.Client {
		return redis.NewClient(&redis.Options{Addr: ln.Addr().String(), ReadTimeout: 10 * time.Millisecond, MaxRetries: -1})
	}})
	m.close()
	if !errors.Is(err, ErrTimeout) {
		t.Error(err)
	}
}

// With two copiers on one state file, the first must fail and leave the file to the second.
func TestSecondCopierTakesOverStateFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "state.json")
	var copiers [2]*Copier
	for i := range copiers {
		c := New(Options{State: file})
		c.from, c.to = new(endpoint), new(endpoint)
		if err := errors.Join(c.open(), c.save()); err != nil {
			t.Fatal(err)
		}
		copiers[i] = c
	}
	if err := copiers[0].save(); !errors.Is(err, ErrTaken) {
		t.Error(err)
	}
	if err := errors.Join(copiers[0].removeState(), copiers[1].save(), copiers[1].removeState()); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(file); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("state file was not removed: %v", err)
	}
}

// A copy with Replace must not resume a copy that skipped existing keys.
func TestReplaceFlagRestartsInsteadOfResumingCopyThatSkippedKeys(t *testing.T) {
	file := filepath.Join(t.TempDir(), "state.json")
	for _, tt := range []struct {
		existing Existing
		want     int64 // number of keys that are already done when the run begins
	}{{Skip, 0}, {Skip, 1}, {Replace, 0}, {Replace, 1}} {
		c := New(Options{State: file, Existing: tt.existing})
		c.from, c.to = new(endpoint), new(endpoint)
		if err := c.open(); err != nil || c.all.Keys != tt.want {
			t.Errorf("%v: resumed after %d keys, want %d: %v", tt, c.all.Keys, tt.want, err)
		}
		done := Tally{Keys: 1 - tt.want}
		if tt.existing == Skip {
			done.skip(ErrExists.Error(), 0, "key")
		}
		c.pageDone(page{to: scanPosition{Cursor: 1}, part: &c.parts[0]}, done)
		if err := c.save(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestResumedComparisonStartsOver(t *testing.T) {
	o := Options{State: filepath.Join(t.TempDir(), "state.json")}
	for run := range int64(2) {
		c := New(o)
		c.from, c.to = new(endpoint), new(endpoint)
		if err := c.open(); err != nil || len(c.state.Done) > 0 || c.all.Compared > 0 || c.all.Copied != run {
			t.Fatalf("run %d starts with %+v, %v", run, c.state, err)
		}
		c.state.Phase, c.state.Tally = comparing, Tally{Copied: 1}
		c.pageDone(page{to: scanPosition{Cursor: 1}, part: &c.parts[0]}, Tally{Compared: 1})
		if err := c.save(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestSizeSampleKeepsTotalAndLargeKeys(t *testing.T) {
	var s sizeSample
	for i := range 100_000 {
		s.add(sampledKey{Growth: Growth{"small", 100}})
		if i == 50_000 {
			s.add(sampledKey{Growth: Growth{"large", 1e7}})
		}
	}
	bytes := map[string]int64{}
	for _, k := range s.keys {
		bytes[k.Key] += k.Bytes
	}
	if len(s.keys) > pageKeys || bytes["small"]+bytes["large"] != 2e7 || bytes["large"] < 1e7 || bytes["large"] > 1.01e7 {
		t.Errorf("%d keys stand for %v", len(s.keys), bytes)
	}
}
