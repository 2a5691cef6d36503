package backup

import (
	"errors"
	"math"
	"strings"
	"testing"
)

func TestInPlaceText(t *testing.T) {
	longest := InPlace{Committed, strings.Repeat("x", maxID), math.MaxUint64, math.MaxUint64, strings.Repeat("\xff", maxPrefix)}
	if n := len(longest.String()); n > 4096 {
		t.Errorf("a text has %d bytes", n)
	}
	for _, r := range []InPlace{longest, {Staging, "ABC", 0, 0, ""}, {Fenced, "ABC", 7, 3, "user: \x00\xff\"é\n"}} {
		if got := InPlaceOf(map[string]string{InPlaceSetting: r.String()}); got != r || ID(r.String()) != r.ID {
			t.Errorf("%+v became %q and %+v", r, r, got)
		}
	}
	const stored = `fenced ABC 7 3 "user:"`
	if got := InPlaceOf(map[string]string{InPlaceSetting: stored}); got != (InPlace{Fenced, "ABC", 7, 3, "user:"}) {
		t.Errorf("%s is read as %+v", stored, got)
	}
}

// TestReleasedStatesAreResumed: a cluster that b77a793 has left without some of its keys stays closed until they are there.
func TestReleasedStatesAreResumed(t *testing.T) {
	const partial = `replacing old "user:"`
	for _, tt := range []struct {
		before, prefix string
		begins         bool
		rolledBack     string
	}{
		{"", "user:", true, ""}, {`held old ""`, "user:", true, ""}, {"old", "", false, ""}, {"", strings.Repeat("x", maxPrefix+1), false, ""},
		{partial, "user:", true, partial}, {partial, "", true, partial}, {partial, "user:1", false, ""}, {partial, "other:", false, ""},
	} {
		for _, commit := range []bool{false, true} {
			settings := map[string]string{Setting: tt.before}
			if err := Begin(settings, InPlace{ID: "new", Prefix: tt.prefix}); (err == nil) != tt.begins {
				t.Errorf("%q, then %q: %v", tt.before, tt.prefix, err)
			} else if err != nil {
				continue
			}
			want := tt.rolledBack
			if commit {
				Commit(settings, "new", 0)
				want = ""
			}
			if End(settings, 0); settings[Setting] != want || settings[InPlaceSetting] != "" {
				t.Errorf("%q, then %q, committed %v: %v", tt.before, tt.prefix, commit, settings)
			}
		}
	}
	for text, refused := range map[string]bool{"": false, "id": false, `held old ""`: true, partial: true} {
		if err := MayLoad(map[string]string{Setting: text}); (err != nil) != refused {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func TestCommitIsFinal(t *testing.T) {
	settings := map[string]string{}
	if err := errors.Join(Begin(settings, InPlace{ID: "a"}), Begin(settings, InPlace{ID: "b"})); err != nil {
		t.Fatal(err)
	}
	if err := Commit(settings, "a", 0); !errors.Is(err, ErrEnded) {
		t.Errorf("commit of a restore that was taken over: %v", err)
	}
	if err := errors.Join(Commit(settings, "b", 0), Fence(settings, "b"), Renew(settings, "b")); err != nil || InPlaceOf(settings).Step != Committed {
		t.Errorf("late steps: %v, %v", err, settings)
	}
	if Begin(settings, InPlace{ID: "c"}) == nil || MayLoad(settings) == nil {
		t.Error("another restore begins while one is committed")
	}
	End(settings, 0)
	if err := Commit(settings, "b", 0); err != nil || Active(settings) {
		t.Errorf("a late retry of the commit: %v, %v", err, settings)
	}
}
