package metadata

import (
	"errors"
	"strings"
	"testing"

	"phonond/fsm/system"
	"phonond/redisproto/feature"
)

func stateOf(level int, held string) *system.State {
	return &system.State{
		Features: level,
		Settings: map[string]string{UpgradeHeldSetting: held},
		Nodes:    []system.Node{{ID: "a"}, {ID: "b"}, {ID: "c"}},
	}
}

// Each case is one stage of an upgrade from an older release.
func TestFeatureLevelAtEachUpgradeStage(t *testing.T) {
	newest := feature.Highest
	all := FeatureLevels{"a": newest, "b": newest, "c": newest}
	for name, tt := range map[string]struct {
		level   int
		held    string
		levels  FeatureLevels
		back    string
		raised  int    // the level after RaiseFeatureLevel
		hold    string // substring of the error from CheckHold
		warning string
	}{
		"first node":                {1, "", FeatureLevels{"a": newest}, "0.1.0", 1, "", "backups cannot be restored: b, c"},
		"first node, from 0.2.0":    {3, "", FeatureLevels{"a": newest, "b": 3, "c": 3}, "0.2.0", 3, "", "features are disabled: b, c"},
		"three releases":            {1, "", FeatureLevels{"a": newest, "b": 3}, "0.1.0", 1, "upgrade them first: b", "restored: b, c"},
		"first node, from 0.2.1":    {4, "", FeatureLevels{"a": newest, "b": 4, "c": 4}, "0.2.1", 4, "", "features are disabled: b, c"},
		"last node from 0.2.1 held": {4, "yes", all, "0.2.1", 4, "", "phononctl upgrade finish"},
		"from 0.2.0, beside 0.2.1":  {3, "", FeatureLevels{"a": newest, "b": 4, "c": 3}, "0.2.0", 3, "", "are disabled: b, c"},
		"last node, not held":       {3, "", all, "0.2.0", newest, "", ""},
		"last node, held":           {3, "yes", all, "0.2.0", 3, "", "phononctl upgrade finish"},
		"last node from 0.1.0 held": {1, "yes", all, "0.1.0", 1, "", "members cannot be changed and backups cannot be restored: \"phononctl upgrade finish\""},
		"ended":                     {newest, "", all, "", newest, "too late to roll back to release " + feature.Release(newest-1), ""},
		"first node, from 0.3.0":    {5, "", FeatureLevels{"a": newest, "b": 5, "c": 5}, "0.3.0", 5, "", "features are disabled: b, c"},
		"first node, from 0.4.0":    {6, "", FeatureLevels{"a": newest, "b": 6, "c": 6}, "0.4.0", 6, "", "features are disabled: b, c"},
		"ended, a node is down":     {newest, "", FeatureLevels{"a": newest}, "", newest, "too late", ""},
		"ended, an old setting":     {newest, "yes", all, "", newest, "too late", ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := stateOf(tt.level, tt.held)
			if back := RollbackRelease(s); back != tt.back {
				t.Errorf("RollbackRelease = %q, want %q", back, tt.back)
			}
			if w := tt.levels.Warning(s); (w == "") != (tt.warning == "") || !strings.Contains(w, tt.warning) {
				t.Errorf("Warning = %q, want %q", w, tt.warning)
			}
			if err := tt.levels.CheckHold(s); (err == nil) != (tt.hold == "") || err != nil && !strings.Contains(err.Error(), tt.hold) {
				t.Errorf("CheckHold = %v, want %q", err, tt.hold)
			}
			RaiseFeatureLevel(s, tt.levels.Supported(s, ""))
			if s.Features != tt.raised {
				t.Errorf("feature level = %d, want %d", s.Features, tt.raised)
			}
		})
	}
}

// The error suggests "phononctl upgrade finish" only if "upgrade hold" is what blocks the change.
func TestErrorSuggestsUpgradeFinishOnlyAfterUpgradeHold(t *testing.T) {
	if err := CheckFeatureLevel(stateOf(3, "yes"), 3); err != nil {
		t.Error(err)
	}
	if err := CheckFeatureLevel(stateOf(1, "yes"), 3); !errors.Is(err, ErrUpgradeHeld) {
		t.Error(err)
	}
	if err := CheckFeatureLevel(stateOf(1, ""), 3); err == nil || errors.Is(err, ErrUpgradeHeld) {
		t.Error(err)
	}
}
