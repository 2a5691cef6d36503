package history

import (
	"errors"
	"testing"
	"time"

	"phonond/redisproto/resp"
)

// The fake server replies correctly at first, and then with stale values.
func TestFreshReadWorkloadDetectsStaleReads(t *testing.T) {
	values, queued := map[string]string{}, []resp.Value{}
	old, multi := false, false
	do := func(args ...string) (resp.Value, error) {
		switch args[0] {
		case "SET":
			values[args[1]] = args[2]
			return resp.OK, nil
		case "MULTI":
			multi = true
			return resp.OK, nil
		case "EXEC":
			v := resp.List(queued...)
			multi, queued = false, nil
			return v, nil
		}
		v := resp.Str(values[args[1]])
		if old {
			v = resp.Null
		}
		if multi {
			queued = append(queued, v)
			return resp.Status("QUEUED"), nil
		}
		return v, nil
	}
	l := NewFreshReadWorkload("latest", func() time.Duration { return 0 })
	for i := range 10 {
		if err := errors.Join(l.Write("n", do), l.Read("n", i%2 == 0, do)); err != nil {
			t.Fatal(err)
		}
	}
	if wrong := l.Violations(); len(wrong) > 0 {
		t.Errorf("correct server: got violations %q", wrong)
	}
	old = true
	if err := errors.Join(l.Read("n", false, do), l.Read("n", true, do)); err != nil || len(l.Violations()) != 3 {
		t.Errorf("stale server: got error %v and violations %q, want 3 violations", err, l.Violations())
	}
	if err := l.Write("n", func(...string) (resp.Value, error) { return resp.Value{}, errors.New("no reply") }); err == nil {
		t.Error("Write did not return the connection error")
	}
	if err := l.Read("n", true, do); err != nil || len(l.Violations()) != 3 {
		t.Errorf("read of the new, empty keys: got error %v and violations %q, want no new violation", err, l.Violations())
	}
}
