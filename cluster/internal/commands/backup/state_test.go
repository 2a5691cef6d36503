package backup

import (
	"errors"
	"math"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/control/metadata"
)

func TestInPlaceRestoreEncodingRoundTrips(t *testing.T) {
	longest := inPlaceRestore{stepCommitted, strings.Repeat("x", maxID), math.MaxUint64, math.MaxUint64, strings.Repeat("\xff", maxPrefix)}
	if n := len(longest.String()); n > 4096 {
		t.Errorf("encoded restore is %d bytes, want at most 4096", n)
	}
	for _, r := range []inPlaceRestore{longest, {stepStaging, "ABC", 0, 0, ""}, {stepFenced, "ABC", 7, 3, "user: \x00\xff\"é\n"}} {
		if got := inPlaceOf(map[string]string{inPlaceSetting: r.String()}); got != r || parseRestoreID(r.String()) != r.ID {
			t.Errorf("%+v encodes as %q, which decodes as %+v", r, r, got)
		}
	}
	const stored = `fenced ABC 7 3 "user:"`
	if got := inPlaceOf(map[string]string{inPlaceSetting: stored}); got != (inPlaceRestore{stepFenced, "ABC", 7, 3, "user:"}) {
		t.Errorf("%s decodes as %+v", stored, got)
	}
}

// The phononctl of 0.2.1 began its restores without a lease, and no client can complete one.
func TestStoredRestoreWithoutRenewalsExpires(t *testing.T) {
	r := parseInPlace(`fenced ABC 0 0 "user:"`)
	w := leaseWatch{last: r, since: time.Now().Add(-Lease - time.Second)}
	if !w.expired(r) {
		t.Error("the restore blocks its keys for good")
	}
	if new(leaseWatch).expired(inPlaceRestore{}) {
		t.Error("a lease expires without a restore")
	}
}

// If a restore by release 0.2.1 was interrupted and left keys missing, clients stay shut out until a new
// restore succeeds.
func TestRestoreResumesOneInterruptedUnderOlderRelease(t *testing.T) {
	const partial = `replacing old "user:"`
	for _, tt := range []struct {
		before, prefix string
		begins         bool
		rolledBack     string
	}{
		{prefix: "user:", begins: true},
		{before: `held old ""`, prefix: "user:", begins: true},
		{before: "old"},
		{prefix: strings.Repeat("x", maxPrefix+1)},
		{before: partial, prefix: "user:", begins: true, rolledBack: partial},
		{before: partial, begins: true, rolledBack: partial},
		{before: partial, prefix: "user:1"},
		{before: partial, prefix: "other:"},
	} {
		for _, commit := range []bool{false, true} {
			settings := map[string]string{metadata.RestoreSetting: tt.before}
			if err := startInPlace(settings, inPlaceRestore{ID: "new", Prefix: tt.prefix}); (err == nil) != tt.begins {
				t.Errorf("startInPlace(prefix %q) after %q = %v, want success %v", tt.prefix, tt.before, err, tt.begins)
			} else if err != nil {
				continue
			}
			want := tt.rolledBack
			if commit {
				markCommitted(settings, "new", 0)
				want = ""
			}
			clearInPlace(settings, 0)
			if settings[metadata.RestoreSetting] != want || settings[inPlaceSetting] != "" {
				t.Errorf("after %q, prefix %q, committed %v: settings = %v, want restore %q", tt.before, tt.prefix, commit, settings, want)
			}
		}
	}
	for text, refused := range map[string]bool{"": false, "id": false, `held old ""`: true, partial: true} {
		if err := checkNoInPlace(map[string]string{metadata.RestoreSetting: text}); (err != nil) != refused {
			t.Errorf("checkNoInPlace(%q) = %v, want error %v", text, err, refused)
		}
	}
}

func TestCommittedRestoreCannotBeUndoneOrSuperseded(t *testing.T) {
	settings := map[string]string{}
	if err := errors.Join(startInPlace(settings, inPlaceRestore{ID: "a"}), startInPlace(settings, inPlaceRestore{ID: "b"})); err != nil {
		t.Fatal(err)
	}
	if err := markCommitted(settings, "a", 0); !errors.Is(err, errEnded) {
		t.Errorf("commit of a superseded restore = %v, want errEnded", err)
	}
	err := errors.Join(markCommitted(settings, "b", 0), markFenced(settings, "b"), renewLease(settings, "b"))
	if err != nil || inPlaceOf(settings).Step != stepCommitted {
		t.Errorf("steps after the commit = %v with settings %v, want nil and still committed", err, settings)
	}
	if startInPlace(settings, inPlaceRestore{ID: "c"}) == nil || checkNoInPlace(settings) == nil {
		t.Error("a new restore was allowed while one is committed")
	}
	clearInPlace(settings, 0)
	if err := markCommitted(settings, "b", 0); err != nil || metadata.Restoring(settings) {
		t.Errorf("commit retried after completion = %v with settings %v, want nil and no restore", err, settings)
	}
}

func TestDelayedOpenDoesNotReviveARestore(t *testing.T) {
	for name, end := range map[string]func(map[string]string){
		"rolled back": func(s map[string]string) { clearInPlace(s, 0) },
		"superseded":  func(s map[string]string) { startInPlace(s, inPlaceRestore{ID: "b"}) },
		"completed": func(s map[string]string) {
			markCommitted(s, "a", 0)
			clearInPlace(s, 0)
		},
	} {
		settings := map[string]string{}
		open := func() error { return startInPlace(settings, inPlaceRestore{ID: "a"}) }
		if err := errors.Join(open(), open()); err != nil {
			t.Fatal(err)
		}
		end(settings)
		if err := open(); !errors.Is(err, errEnded) {
			t.Errorf("OPEN of a restore that was %s = %v, want errEnded", name, err)
		}
	}
}
