package metadata

import (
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
	const old, newest = feature.Lowest, feature.Highest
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
			level:   old,
			levels:  FeatureLevels{"a": newest, "b": old, "c": old},
			back:    "0.7.0",
			raised:  old,
			warning: "features are disabled: b, c",
		},
		"last node is down": {
			level:   old,
			levels:  FeatureLevels{"a": newest, "b": newest},
			back:    "0.7.0",
			raised:  old,
			warning: "features are disabled: c",
		},
		"last node, not held": {
			level:  old,
			levels: all,
			back:   "0.7.0",
			raised: newest,
		},
		"last node, held": {
			level:   old,
			held:    "yes",
			levels:  all,
			back:    "0.7.0",
			raised:  old,
			warning: "phononctl upgrade finish",
		},
		"ended": {
			level:  newest,
			levels: all,
			raised: newest,
			hold:   "too late to roll back to release " + feature.Release(newest-1),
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
			if err := CheckHold(s); (err == nil) != (tt.hold == "") || err != nil && !strings.Contains(err.Error(), tt.hold) {
				t.Errorf("CheckHold = %v, want %q", err, tt.hold)
			}
			RaiseFeatureLevel(s, tt.levels.Supported(s))
			if s.Features != tt.raised {
				t.Errorf("feature level = %d, want %d", s.Features, tt.raised)
			}
		})
	}
}
