package metadata

import (
	"cmp"
	"encoding/json"
	"hash/crc32"

	"phonond/fsm/lineage"
	"phonond/fsm/system"
)

// RestoredSetting holds the last completed restore of another cluster's backup, as a [Restored] in JSON.
const RestoredSetting = "restored-from"

// Restored describes the restore of another cluster's backup.
type Restored struct {
	ID      string `json:"id"`      // the restore's id
	Cluster string `json:"cluster"` // id of the backup's cluster
	Origin  string `json:"origin"`  // id of the first cluster in the chain of restores
	// Lineage is set if it differs from Origin. That is so if an earlier restore in the chain was partial, which ends the
	// chain for mirrors but not for guards, or if the chain starts at "phonond dev".
	Lineage string `json:"lineage,omitempty"`
	Partial bool   `json:"partial,omitempty"`
	TimeMs  int64  `json:"time_ms,omitempty"` // when the restore completed, in Unix ms
	// Positions holds each group's epoch and log index at that time, by [PositionKey].
	Positions map[uint32][2]uint64 `json:"positions,omitempty"`
}

// PositionKey abbreviates a group's name, so that the positions of all groups fit into one setting.
func PositionKey(group string) uint32 { return crc32.ChecksumIEEE([]byte(group)) }

// ParseRestored decodes the result of [Restored.String]. It returns the zero value for "".
func ParseRestored(text string) (r Restored) {
	if text != "" {
		_ = json.Unmarshal([]byte(text), &r) // only nodes write the text
	}
	return r
}

func (r Restored) String() string {
	text, _ := json.Marshal(r) // cannot fail for these types
	return string(text)
}

// LastRestored returns the value of [RestoredSetting].
func LastRestored(s *system.State) Restored { return ParseRestored(s.Settings[RestoredSetting]) }

// Identity returns what the cluster with the metadata now is to the guards in applications' databases. That of
// "phonond dev" is fixed: it goes on with yesterday's tables, and no backup makes it the successor of a real cluster.
func (s *State) Identity(now *system.State) lineage.Cluster {
	if s.Dev {
		return lineage.Cluster{ID: lineage.Dev, Lineage: lineage.Dev}
	}
	r := LastRestored(now)
	return lineage.Cluster{ID: now.ID, Lineage: cmp.Or(r.Lineage, r.Origin, now.ID), Restored: r.TimeMs}
}
