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
		"first node": {
			level:   1,
			levels:  FeatureLevels{"a": newest},
			back:    "0.1.0",
			raised:  1,
			warning: "backups cannot be restored: b, c",
		},
		"first node, from 0.2.0": {
			level:   3,
			levels:  FeatureLevels{"a": newest, "b": 3, "c": 3},
			back:    "0.2.0",
			raised:  3,
			warning: "features are disabled: b, c",
		},
		"three releases": {
			level:   1,
			levels:  FeatureLevels{"a": newest, "b": 3},
			back:    "0.1.0",
			raised:  1,
			hold:    "upgrade them first: b",
			warning: "restored: b, c",
		},
		"first node, from 0.2.1": {
			level:   4,
			levels:  FeatureLevels{"a": newest, "b": 4, "c": 4},
			back:    "0.2.1",
			raised:  4,
			warning: "features are disabled: b, c",
		},
		"last node from 0.2.1 held": {
			level:   4,
			held:    "yes",
			levels:  all,
			back:    "0.2.1",
			raised:  4,
			warning: "phononctl upgrade finish",
		},
		"from 0.2.0, beside 0.2.1": {
			level:   3,
			levels:  FeatureLevels{"a": newest, "b": 4, "c": 3},
			back:    "0.2.0",
			raised:  3,
			warning: "are disabled: b, c",
		},
		"last node, not held": {
			level:  3,
			levels: all,
			back:   "0.2.0",
			raised: newest,
		},
		"last node, held": {
			level:   3,
			held:    "yes",
			levels:  all,
			back:    "0.2.0",
			raised:  3,
			warning: "phononctl upgrade finish",
		},
		"last node from 0.1.0 held": {
			level:   1,
			held:    "yes",
			levels:  all,
			back:    "0.1.0",
			raised:  1,
			warning: "members cannot be changed and backups cannot be restored: \"phononctl upgrade finish\"",
		},
		"ended": {
			level:  newest,
			levels: all,
			raised: newest,
			hold:   "too late to roll back to release " + feature.Release(newest-1),
		},
		"first node, from 0.3.0": {
			level:   5,
			levels:  FeatureLevels{"a": newest, "b": 5, "c": 5},
			back:    "0.3.0",
			raised:  5,
			warning: "features are disabled: b, c",
		},
		"first node, from 0.4.0": {
			level:   6,
			levels:  FeatureLevels{"a": newest, "b": 6, "c": 6},
			back:    "0.4.0",
			raised:  6,
			warning: "features are disabled: b, c",
		},
		"ended, a node is down": {
			level:  newest,
			levels: FeatureLevels{"a": newest},
			raised: newest,
			hold:   "too late",
		},
		"ended, an old setting": {
			level:  newest,
			held:   "yes",
			levels: all,
			raised: newest,
			hold:   "too late",
		},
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
