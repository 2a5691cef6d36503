//go:build unix

package examples

import (
	"errors"
	"slices"
	"testing"
	"time"

	"phonond/client"
)

func TestRotatedLogIsRefusedUntilItIsForgotten(t *testing.T) {
	old := logOf("/old", 1000)
	for name, rotated := range map[string][]string{
		"longer":                    logOf("/new", 1200),
		"shorter":                   logOf("/new", 200),
		"with the same first lines": slices.Concat(old[:20], logOf("/new", 1180)),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inEachDatabase(t, func(t *testing.T, d *database) {
				p := newProgram(d)
				check(t, p.count(t, old, 0))
				err := p.count(t, rotated, 0)
				wantError(t, err, client.ErrMismatch, "records forget")
				p.wantCounted(t, old)
				p.obey(t, err)
				check(t, p.count(t, rotated, 0))
				p.wantCounted(t, old, rotated)
			})
		})
	}
}

func TestRotatedLogWithByteOffsetsIsRefused(t *testing.T) {
	p := newProgram(newSQLite(t))
	count := func(page string, lines int) error {
		a := p.open(t)
		var err error
		for i := 1; i <= lines && err == nil; i++ {
			err = a.AddFrom(t.Context(), "log", client.Offset(int64(i*len(page))), page, count{1})
		}
		return errors.Join(err, a.Close(t.Context()))
	}
	const long, short = "/seventeen/bytes/", "/thirteen/byt" // no offset of the samples is in both files
	check(t, count(long, 10))
	p.obey(t, count(short, 50))
	check(t, count(short, 50))
	p.wantCounted(t, slices.Repeat([]string{long}, 10), slices.Repeat([]string{short}, 50))
}

func TestRunningReaderGoesOnOnceARotatedLogIsForgotten(t *testing.T) {
	ctx, p, old, rotated := t.Context(), newProgram(newSQLite(t)), logOf("/old", 30), logOf("/new", 40)
	a := p.open(t)
	rewind := func() client.Position {
		at, err := a.Position(ctx, "log")
		check(t, err)
		return at
	}
	check(t, feed(ctx, a, old, 0))
	check(t, equal(rewind(), client.Offset(29)))
	refusal := feed(ctx, a, rotated, 0)
	check(t, equal(feed(ctx, a, rotated, 30), refusal))

	p.obey(t, refusal)
	check(t, equal(rewind(), client.Position{}))
	check(t, errors.Join(feed(ctx, a, rotated, 0), a.Close(ctx)))
	p.wantCounted(t, old, rotated)
}

func TestReaderThatResumesAheadIsRefused(t *testing.T) {
	inEachDatabase(t, func(t *testing.T, d *database) {
		p, topic := newProgram(d), logOf("/", 500)
		check(t, p.count(t, topic[:100], 0))
		wantError(t, p.count(t, topic, 400), client.ErrMismatch, `\b99\b.*\b400\b|\b400\b.*\b99\b`)
		p.wantCounted(t, topic[:100])

		a := p.open(t)
		at, err := a.Position(t.Context(), "log")
		check(t, errors.Join(err, feed(t.Context(), a, topic, int(at.Offset())+1), a.Close(t.Context())))
		p.wantCounted(t, topic)
	})
}

func TestReaderThatResumesAheadOfOneThatNeverFlushedIsRefused(t *testing.T) {
	for name, eventsAreGone := range map[string]bool{"and reads again": false, "until it is forgotten": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, p, topic := t.Context(), newProgram(newSQLite(t)), logOf("/", 571)
			check(t, p.add(t, nil))
			// This is all that the cluster gets from a reader that dies within a second.
			check(t, p.connect(t).Redis().Do(ctx, "AGG.BEGIN", p.name, "log", 0).Err())

			err := p.count(t, topic, 543)
			wantError(t, err, client.ErrMismatch, "543")
			p.wantCounted(t)
			first := 0
			if eventsAreGone {
				first = 543
				p.obey(t, err)
			}
			check(t, p.count(t, topic, first))
			p.wantCounted(t, topic[first:])
		})
	}
}

func TestRereadOfTheSameSourceIsNotRefused(t *testing.T) {
	inEachDatabase(t, func(t *testing.T, d *database) {
		p, topic := newProgram(d), logOf("/", 100)
		for _, run := range []struct {
			name                string
			first, end, counted int
		}{
			{"a short first run", 0, 3, 3},
			{"a restart at the next event", 3, 20, 20},
			{"a reread", 0, 30, 30},
			{"a reread that stops in the head", 0, 5, 30},
			{"a reread that stops before the tail", 0, 15, 30},
			{"a reread without the first events", 4, 40, 40},
			{"a reread without the head", 25, 50, 50},
			{"a reread of the last event", 49, 60, 60},
		} {
			if err := p.count(t, topic[:run.end], run.first); err != nil {
				t.Fatalf("%s: %v", run.name, err)
			}
			p.wantCounted(t, topic[:run.counted])
		}
	})
}

func TestRereadWithAFurtherFieldIsNotRefused(t *testing.T) {
	type wider struct {
		N     int64 `aggregate:"n,sum"`
		Bytes int64 `aggregate:"bytes,sum"`
	}
	ctx, p, lines := t.Context(), newProgram(newSQLite(t)), logOf("/", 30)
	check(t, p.count(t, lines[:20], 0))
	p.exec(t, "ALTER TABLE views ADD COLUMN bytes INTEGER")
	a, err := client.NewAggregator(ctx, p.connect(t), p.name, client.AggregatorOptions[string, wider]{
		DB: p.DB, Table: "views", Key: []string{"page"}, TTL: time.Second,
	})
	check(t, err)
	for i, page := range lines {
		check(t, a.AddFrom(ctx, "log", client.Offset(int64(i)), page, wider{N: 1, Bytes: 100}))
	}
	check(t, a.Close(ctx))
	p.wantCounted(t, lines)
	check(t, equal(p.text(t, "SELECT sum(bytes) FROM views"), "1000"))
}

func TestRebalanceIsNotRefused(t *testing.T) {
	ctx, p, topic := t.Context(), newProgram(newSQLite(t)), logOf("/", 100)
	consumers := []*client.Aggregator[string, count]{p.open(t), p.open(t)}
	var counted []string
	// Each is assigned the partition in turn. Its offsets have gaps, as with transactions.
	for turn := range 5 {
		a := consumers[turn%2]
		at, err := a.Position(ctx, "log")
		check(t, err)
		for i := at.Offset() + 3; i < int64(20*(turn+1)); i += 3 {
			check(t, a.AddFrom(ctx, "log", client.Offset(i), topic[i], count{1}))
			counted = append(counted, topic[i])
		}
		check(t, a.Flush(ctx))
	}
	closed := make(chan error)
	go func() { closed <- consumers[0].Close(ctx) }()
	check(t, errors.Join(consumers[1].Close(ctx), <-closed))
	p.wantCounted(t, counted)
}
