package fsm

import (
	"strings"

	"phonond/fsm/internal/aggregate"
	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/object"
	"phonond/redisproto/feature"
)

// What old nodes need of backups, which may be restored during an upgrade. Blocks have only one format.
//
// Up to 0.3.0: nodes lack jobs and timers. Up to 0.4.0: aggregators. Up to 0.5.0: the last items of their heads.

// Level returns the feature level that a cluster needs to load the item, or 0 if any will do.
//
// Only the keys of a [resource] need a level: an aggregator's head may need level 8, its node list needs level 7, and
// any other timer or a completion with a [job] needs level 6.
func (i *BackupItem) Level() int {
	if name, ok := AggregatorOf(string(i.Key)); ok && string(resource(name).part(headPart)) == string(i.Key) {
		return i.headLevel()
	}
	if _, ok := ResourceOf(string(i.Key)); !ok {
		return 0
	}
	for item, err := range backupItems(i.Raw, dict.Hasher{}) {
		h, isHash := item.record.Object().(object.Hash)
		switch timer := item.record.lock().timer(); {
		case err != nil || !isHash:
		case timer != nil && timer.Owner == aggregatorOwner:
			return feature.Attempts
		case timer != nil || !i.Nodelist() && hasJobs(h):
			return feature.Jobs
		}
	}
	return 0
}

func (i *BackupItem) headLevel() int {
	for item, err := range backupItems(i.Raw, dict.Hasher{}) {
		if err != nil || !item.record.IsString() {
			break
		}
		if _, long := decodeHead(aggregate.List(item.record.Str()), true); long {
			return feature.Owners
		}
	}
	return 0
}

// hasJobs reports whether a phonon_R.completions hash has state of feature level 6.
func hasJobs(h object.Hash) bool {
	for name := range h.Each {
		if strings.HasSuffix(name, jobSuffix) {
			return true
		}
	}
	return false
}
