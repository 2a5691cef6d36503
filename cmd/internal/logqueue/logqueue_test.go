package logqueue

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"phonond/scripts/harness/virtualtime"
)

// The signal handler cannot be installed in virtual time.
func init() { catchSIGPIPE() }

// reader is the other end of a log.
type reader struct {
	stalled chan struct{} // writes wait until it is closed, unless it is nil
	err     error
	writes  []string
}

func (r *reader) Write(b []byte) (int, error) {
	if r.stalled != nil {
		<-r.stalled
	}
	if r.err != nil {
		return 0, r.err
	}
	r.writes = append(r.writes, string(b))
	return len(b), nil
}

func (r *reader) text() string { return strings.Join(r.writes, "") }

func notice(dropped int) string {
	var b strings.Builder
	plainNotice(&b, int64(dropped))
	return b.String()
}

func TestStalledReaderGetsTheNewestLinesAndTheCountOfTheOthers(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		const lineBytes, extra = 1 << 10, 100
		line := func(i int) string { return fmt.Sprintf("%*d\n", lineBytes-1, i) }
		r := &reader{stalled: make(chan struct{})}
		q := New(r)
		fmt.Fprintln(q, "in flight")
		synctest.Wait()

		var want strings.Builder
		want.WriteString("in flight\n" + notice(extra))
		for i := range maxBytes/lineBytes + extra {
			fmt.Fprint(q, line(i))
			if i >= extra {
				want.WriteString(line(i))
			}
		}
		began := time.Now()
		q.Flush(time.Second)
		if took := time.Since(began); took != time.Second || q.Dropped() != extra {
			t.Errorf("Flush took %v, and %d lines were dropped; want 1s and %d", took, q.Dropped(), extra)
		}

		close(r.stalled)
		q.Flush(time.Second)
		if got := r.text(); got != want.String() {
			t.Errorf("the reader got %d bytes, want %d; they begin with %.100q", len(got), want.Len(), got)
		}
		for _, w := range r.writes {
			if len(w) > batchBytes || !strings.HasSuffix(w, "\n") {
				t.Fatalf("a write of %d bytes could split a line in a shared pipe", len(w))
			}
		}
	})
}

func TestLinesLostToFailedWritesAreReportedWhenWritesSucceed(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		r := &reader{err: syscall.EPIPE}
		q := New(r)
		for range 3 {
			fmt.Fprint(q, "one\ntwo\n")
			synctest.Wait()
		}
		r.err = nil
		fmt.Fprintln(q, "back")
		q.Flush(time.Second)
		if got, want := r.text(), notice(6)+"back\n"; got != want {
			t.Errorf("the reader got %q, want %q", got, want)
		}
	})
}

func TestOnlyLineLargerThanTheQueueIsDropped(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		r := new(reader)
		q := New(r)
		long := strings.Repeat("x", maxBytes-1) + "\n"
		for _, line := range []string{long, "x" + long, "no newline"} {
			fmt.Fprint(q, line)
			q.Flush(time.Second)
		}
		if got := r.text(); got != long+notice(1)+"no newline" {
			t.Errorf("after the long line, the reader got %.100q", strings.TrimPrefix(got, long))
		}
	})
}
