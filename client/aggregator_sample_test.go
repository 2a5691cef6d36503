package client_test

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"phonond/client"
	"phonond/client/clienttest"
)

// sampleCases are those that the Python package must pass too.
type sampleCases struct {
	Sums []struct {
		Rows [][2]json.RawMessage
		Hash string
	}
	Hashes []struct {
		Keys  []any
		Cells []string
		Hash  string
	}
	Readers []struct {
		Name, Position, Head, Tail, Refused string
		Events                              [][2]string
		Supplement                          []string
	}
	Begins []struct {
		Position, First string
		Asked, Begin    bool
	}
}

func loadSampleCases(t *testing.T) (cases sampleCases) {
	check(json.Unmarshal(must(os.ReadFile("testdata/samples.json")), &cases))
	if len(cases.Sums) == 0 || len(cases.Hashes) == 0 || len(cases.Readers) == 0 || len(cases.Begins) == 0 {
		t.Fatal("a kind of cases is missing")
	}
	return cases
}

// sourceNode is a node that has the source "log" in a given state, and takes all events.
type sourceNode struct{ *clienttest.Node }

func startSourceNode(t *testing.T, position, head, tail string) sourceNode {
	sources := []any{}
	if position != "" {
		sources = append(sources, []any{"log", position, head, tail})
	}
	return sourceNode{clienttest.Start(t, map[string]any{
		"AGG.DECLARE":     clienttest.Status("OK"),
		"AGG.INCARNATION": 1,
		"AGG.SOURCES":     sources,
		"AGG.BEGIN":       clienttest.Status("OK"),
		"AGG.DIFFERS":     clienttest.Error("MISMATCH the cluster's words"),
		"AGG.SAMPLE":      1,
		"AGG.ADD":         func(args []string) any { return []any{1, args[5]} },
	})}
}

func connectTo[K comparable](t *testing.T, n sourceNode) *client.Aggregator[K, visit] {
	c := clientWith(t, client.Config{Addrs: []string{n.Addr}})
	return must(client.NewAggregator(t.Context(), c, "views", client.AggregatorOptions[K, visit]{OnError: func(error) {}}))
}

// calls returns the calls of a command that the node has received.
func (n sourceNode) calls(command string) []string {
	return slices.DeleteFunc(n.Received(), func(call string) bool { return !strings.HasPrefix(call, command+" ") })
}

var hashWithSums = regexp.MustCompile(`\b([0-9a-f]{8})[0-9a-f]{8}([, ]|$)`)

// withoutSums leaves the hashes in a call only their digits for the keys.
func withoutSums(call string) string { return hashWithSums.ReplaceAllString(call, "$1$2") }

// samples returns the head and the tail of each batch, without the sums.
func (n sourceNode) samples() (batches []string) {
	for _, call := range n.calls("AGG.ADD") {
		_, rest, _ := strings.Cut(withoutSums(call), " SAMPLES ")
		batches = append(batches, strings.Join(strings.Split(rest, " ")[:2], " "))
	}
	return batches
}

// sendEvent sends one event with the given keys, at position 1.
func sendEvent[K comparable](t *testing.T, n sourceNode, keys ...K) {
	var rows []client.Row[K, visit]
	for _, key := range keys {
		rows = append(rows, client.Row[K, visit]{Key: key, Values: visit{N: 1}})
	}
	a := connectTo[K](t, n)
	check(errors.Join(a.AddManyFrom(t.Context(), "log", client.Offset(1), rows...), a.Close(t.Context())))
}

// sendTypedEvent is like sendEvent for one key that names its type.
func sendTypedEvent(t *testing.T, n sourceNode, key map[string]any) {
	type pair struct {
		Text   string
		Number int
	}
	number := func(key any) int { return int(key.(map[string]any)["int"].(float64)) }
	for kind, value := range key {
		switch text, _ := value.(string); kind {
		case "int":
			sendEvent(t, n, number(key))
		case "bytes":
			sendEvent(t, n, client.Bytes(must(hex.DecodeString(text))))
		case "uuid":
			sendEvent(t, n, [16]byte(must(hex.DecodeString(strings.ReplaceAll(text, "-", "")))))
		case "date":
			sendEvent(t, n, client.DateOf(must(time.Parse(time.DateOnly, text))))
		case "time":
			sendEvent(t, n, must(time.Parse(time.RFC3339, text)).In(time.FixedZone("east", 3600)))
		case "tuple":
			parts := value.([]any)
			sendEvent(t, n, pair{parts[0].(string), number(parts[1])})
		default:
			t.Fatalf("unknown type of key: %s", kind)
		}
	}
}

func TestEventsHaveTheSameHashAsInPython(t *testing.T) {
	for _, tc := range loadSampleCases(t).Hashes {
		var texts []string
		for _, key := range tc.Keys {
			if text, ok := key.(string); ok {
				texts = append(texts, text)
			}
		}
		n := startSourceNode(t, "", "", "")
		switch {
		case len(texts) == len(tc.Keys):
			sendEvent(t, n, texts...)
		case len(tc.Keys) == 1:
			sendTypedEvent(t, n, tc.Keys[0].(map[string]any))
		default: // in Go, all keys have one type
			continue
		}
		if got, want := n.samples(), []string{"1:" + tc.Hash + " " + tc.Hash}; !slices.Equal(got, want) {
			t.Errorf("%v: sent the samples %q, want %q", tc.Keys, got, want)
		}
		for _, cell := range tc.Cells {
			if call := n.calls("AGG.ADD")[0]; !strings.Contains(call, " "+string(must(hex.DecodeString(cell)))+" ") {
				t.Errorf("%v: %q lacks the cell %s", tc.Keys, call, cell)
			}
		}
	}
}

func TestSumsHaveTheSameHashAsInPython(t *testing.T) {
	type sums struct {
		N       *int64         `aggregate:"n,sum"`
		Bytes   int64          `aggregate:"bytes,sum"`
		Seconds float64        `aggregate:"seconds,sum"`
		Slowest float64        `aggregate:"slowest,max"`
		Price   client.Decimal `aggregate:"price,sum"`
	}
	for _, tc := range loadSampleCases(t).Sums {
		rows := make([]client.Row[string, sums], len(tc.Rows))
		for i, row := range tc.Rows {
			check(errors.Join(json.Unmarshal(row[0], &rows[i].Key), json.Unmarshal(row[1], &rows[i].Values)))
		}
		n := startSourceNode(t, "", "", "")
		c := clientWith(t, client.Config{Addrs: []string{n.Addr}})
		a := must(client.NewAggregator(t.Context(), c, "views", client.AggregatorOptions[string, sums]{}))
		check(errors.Join(a.AddManyFrom(t.Context(), "log", client.Offset(1), rows...), a.Close(t.Context())))
		if call, want := n.calls("AGG.ADD")[0], " SAMPLES 1:"+tc.Hash+" "+tc.Hash+" "; !strings.Contains(call, want) {
			t.Errorf("%s: sent %q, want %q", tc.Rows, call, want)
		}
	}
}

func TestReaderIsComparedWithTheSamplesAsInPython(t *testing.T) {
	for _, tc := range loadSampleCases(t).Readers {
		t.Run(tc.Name, func(t *testing.T) {
			n := startSourceNode(t, tc.Position, tc.Head, tc.Tail)
			a, refused := connectTo[string](t, n), false
			must(a.Position(t.Context(), "log"))
			for _, e := range tc.Events {
				refused = refused || e[0] == tc.Refused
				err := a.AddFrom(t.Context(), "log", must(client.ParsePosition(e[0])), e[1], visit{N: 1})
				if refused != (err != nil) || refused && !isMismatch(err, "the cluster's words") {
					t.Fatalf("at %s, got %v", e[0], err)
				}
			}
			check(a.Close(t.Context()))

			var want []string
			if refused {
				want = []string{"AGG.DIFFERS views log " + tc.Refused}
			}
			if got := n.calls("AGG.DIFFERS"); !slices.Equal(got, want) || refused && len(n.calls("AGG.ADD")) > 0 {
				t.Errorf("sent %q", n.Received())
			}
			want = nil
			if tc.Supplement != nil {
				want = []string{"AGG.SAMPLE views log " + tc.Position + " " + strings.Join(tc.Supplement, " ")}
			}
			if got := n.calls("AGG.SAMPLE"); withoutSums(strings.Join(got, "\n")) != strings.Join(want, "\n") {
				t.Errorf("sent %q, want %q", got, want)
			}
		})
	}
}

func isMismatch(err error, text string) bool {
	return errors.Is(err, client.ErrMismatch) && strings.Contains(err.Error(), text)
}

func TestReaderAnnouncesItsFirstEventAsInPython(t *testing.T) {
	for _, tc := range loadSampleCases(t).Begins {
		n := startSourceNode(t, tc.Position, "", "")
		a := connectTo[string](t, n)
		if tc.Asked {
			must(a.Position(t.Context(), "log"))
		}
		later := "100"
		if strings.Contains(tc.First, "-") {
			later = "100-0"
		}
		check(readAt(t, a, tc.First, later))

		var want []string
		if tc.Begin {
			want = []string{"AGG.BEGIN views log " + tc.First}
		}
		if got := n.calls("AGG.BEGIN"); !slices.Equal(got, want) {
			t.Errorf("%+v: sent %q", tc, got)
		}
	}
}

func TestEachBatchHasItsShareOfTheHeadAndItsFirstAndLastEvents(t *testing.T) {
	ctx, n := t.Context(), startSourceNode(t, "", "", "")
	a := connectTo[string](t, n)
	hash := func(i int) string { return fmt.Sprintf("%08x", crc32.ChecksumIEEE(fmt.Append(nil, "k", i))) }
	next := 0
	for _, events := range []int{6, 4, 2} {
		for range events {
			check(a.AddFrom(ctx, "log", client.Offset(int64(next)), fmt.Sprint("k", next), visit{N: 1}))
			next++
		}
		check(a.Flush(ctx))
	}

	var head []string
	for i := range 8 {
		head = append(head, fmt.Sprint(i, ":", hash(i)))
	}
	want := []string{
		strings.Join(head[:6], ",") + " " + hash(5),
		strings.Join(head[6:], ",") + " " + hash(9),
		"10:" + hash(10) + " " + hash(11),
	}
	if got := n.samples(); !slices.Equal(got, want) {
		t.Errorf("sent the samples %q, want %q", got, want)
	}
}

func TestTailOfABatchHasTheSumsOfItsLastEventAlone(t *testing.T) {
	tail := func(sums ...int64) string {
		n := startSourceNode(t, "", "", "")
		a := connectTo[string](t, n)
		for at, sum := range sums {
			check(a.AddFrom(t.Context(), "log", client.Offset(int64(at)), "home", visit{N: sum}))
		}
		check(a.Close(t.Context()))
		batches := n.calls("AGG.ADD")
		_, samples, _ := strings.Cut(batches[len(batches)-1], " SAMPLES ")
		return strings.Split(samples, " ")[1]
	}
	want := tail(99)
	if want == tail(1) {
		t.Fatalf("the tail %s does not depend on the sums", want)
	}
	for _, sums := range [][]int64{{1, 2, 99}, {1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 99}} { // within the head, and beyond it
		if got := tail(sums...); got != want {
			t.Errorf("the sums %v have the tail %s, want %s", sums, got, want)
		}
	}
}

func TestBatchThatEndsBySizeHasTheHashOfItsLastEvent(t *testing.T) {
	// Keys that recur make a batch end before the event that does not fit, and others after the one that fills it.
	for _, repeats := range []int{1, 3} {
		ctx, n := t.Context(), startSourceNode(t, "", "", "")
		a := connectTo[string](t, n)
		var hashes []uint32
		for at := range 1100 {
			rows := make([]client.Row[string, visit], 70)
			hashes = append(hashes, 0)
			for i := range rows {
				rows[i].Key = fmt.Sprint(at/repeats, "/", i)
				hashes[at] += crc32.ChecksumIEEE([]byte(rows[i].Key))
			}
			check(a.AddManyFrom(ctx, "log", client.Offset(int64(at)), rows...))
			check(a.Add(ctx, "other", visit{N: 1})) // it reuses the sender's buffer
		}
		check(a.Close(ctx))

		batches := n.calls("AGG.ADD views SOURCE")
		for _, call := range batches {
			args := strings.SplitN(withoutSums(call), " ", 10)
			if want := fmt.Sprintf("%08x", hashes[must(strconv.Atoi(args[5]))]); args[8] != want || len(batches) < 2 {
				t.Errorf("one of %d batches is %q, want the tail %s", len(batches), args[:9], want)
			}
		}
	}
}

func TestDifferentSourceIsRefusedAlthoughTheClusterDoesNotAnswer(t *testing.T) {
	node := clienttest.Start(t, map[string]any{
		"AGG.DECLARE":     clienttest.Status("OK"),
		"AGG.INCARNATION": 1,
		"AGG.SOURCES":     []any{[]any{"my log", "5", "", "5:00000000"}},
		"AGG.DIFFERS":     clienttest.Error("CLUSTERDOWN no leader"),
	})
	a := newReader(t, clientWith(t, client.Config{Addrs: []string{node.Addr}, Timeout: 500 * time.Millisecond}), "views")
	for _, at := range []int64{5, 6} {
		err := a.AddFrom(t.Context(), "my log", client.Offset(at), "home", visit{N: 1})
		if !isMismatch(err, "phononctl records forget views 'my log'") {
			t.Errorf("at %d, got %v", at, err)
		}
	}
}

func TestAddingAnEventAllocatesNothing(t *testing.T) {
	ctx, at := t.Context(), int64(0)
	a := connectTo[string](t, startSourceNode(t, "3000", "0:"+fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte("home"))), ""))
	addFrom := func() { check(a.AddFrom(ctx, "log", client.Offset(at), "home", visit{N: 1})); at++ }
	for _, add := range []func(){addFrom, addFrom, func() { check(a.Add(ctx, "home", visit{N: 1})) }} { // counted, then new
		if allocations := testing.AllocsPerRun(3000, add); allocations > 0 {
			t.Errorf("an event takes %v allocations", allocations)
		}
	}
}
