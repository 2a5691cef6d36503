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
		t.Errorf("encoded restore is %d bytes, want at most 4096", n)
	}
	for _, r := range []InPlace{longest, {Staging, "ABC", 0, 0, ""}, {Fenced, "ABC", 7, 3, "user: \x00\xff\"é\n"}} {
		if got := InPlaceOf(map[string]string{InPlaceSetting: r.String()}); got != r || parseRestoreID(r.String()) != r.ID {
			t.Errorf("%+v encodes as %q, which decodes as %+v", r, r, got)
		}
	}
	const stored = `fenced ABC 7 3 "user:"`
	if got := InPlaceOf(map[string]string{InPlaceSetting: stored}); got != (InPlace{Fenced, "ABC", 7, 3, "user:"}) {
		t.Errorf("%s decodes as %+v", stored, got)
	}
}

// If an interrupted restore by release b77a793 left keys missing, the gate stays closed until they are
// restored.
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
				t.Errorf("startInPlace(prefix %q) after %q = %v, want success %v", tt.prefix, tt.before, err, tt.begins)
			} else if err != nil {
				continue
			}
			want := tt.rolledBack
			if commit {
				Commit(settings, "new", 0)
				want = ""
			}
			if End(settings, 0); settings[Setting] != want || settings[InPlaceSetting] != "" {
				t.Errorf("after %q, prefix %q, committed %v: settings = %v, want restore %q", tt.before, tt.prefix, commit, settings, want)
			}
		}
	}
	for text, refused := range map[string]bool{"": false, "id": false, `held old ""`: true, partial: true} {
		if err := MayLoad(map[string]string{Setting: text}); (err != nil) != refused {
			t.Errorf("checkNoInPlace(%q) = %v, want error %v", text, err, refused)
		}
	}
}

func TestCommitIsFinal(t *testing.T) {
	settings := map[string]string{}
	if err := errors.Join(Begin(settings, InPlace{ID: "a"}), Begin(settings, InPlace{ID: "b"})); err != nil {
		t.Fatal(err)
	}
	if err := Commit(settings, "a", 0); !errors.Is(err, ErrEnded) {
		t.Errorf("commit of a superseded restore = %v, want errEnded", err)
	}
	if err := errors.Join(Commit(settings, "b", 0), Fence(settings, "b"), Renew(settings, "b")); err != nil || InPlaceOf(settings).Step != Committed {
		t.Errorf("steps after the commit = %v with settings %v, want nil and still committed", err, settings)
	}
	if Begin(settings, InPlace{ID: "c"}) == nil || MayLoad(settings) == nil {
		t.Error("a new restore was allowed while one is committed")
	}
	End(settings, 0)
	if err := Commit(settings, "b", 0); err != nil || Active(settings) {
		t.Errorf("commit retried after completion = %v with settings %v, want nil and no restore", err, settings)
	}
}
