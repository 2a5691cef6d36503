package sim

import (
	"crypto/sha256"
	"fmt"
)

// restoredRecord is a resource that has an open generation in the backup, which a worker stores before the restore. The
// restore must not get its update stored again, or later ones skipped. After a step with an unknown outcome, nothing is
// checked.
type restoredRecord struct {
	session string // "" unless the generation is open
	stored  int64  // the generation, once it is stored
}

const recordUpdate = "update"

func (m *restoreScenario) resource() string { return m.prefix + "record" }

func (m *restoreScenario) openRecord() {
	m.record = restoredRecord{}
	opened, err := m.send([][]string{{"SESSION.OPEN", "3600000"}})
	if err != nil {
		return
	}
	session := opened[0].Str
	if _, err := m.send([][]string{
		{"REF.ACQUIRE", m.resource(), "first", "SESSION", session},
		{"REF.ACQUIRE", m.resource(), "last", "SESSION", session},
		{"REF.MERGE", m.resource(), "first", "", recordUpdate},
	}); err == nil {
		m.record.session = session
	}
}

func (m *restoreScenario) storeRecord() {
	if m.record.session == "" {
		return
	}
	digest := fmt.Sprintf("%x", sha256.Sum256([]byte(recordUpdate)))
	replies, err := m.send([][]string{{"REF.MERGE", m.resource(), "last", digest, recordUpdate}})
	if err != nil || replies[0].Elems[0].Str != "merged" {
		return
	}
	generation := replies[0].Elems[4].Int
	token := replies[0].Elems[5].Int
	if _, err := m.send([][]string{{"REF.DONE", m.resource(), fmt.Sprint(token)}}); err == nil {
		m.record.stored = generation
	}
}

func (m *restoreScenario) checkRecord() {
	if m.record.stored == 0 {
		return
	}
	replies, err := m.send([][]string{
		{"REF.INSPECT", m.resource()},
		{"REF.ACQUIRE", m.resource(), "next", "SESSION", m.record.session},
		{"GET", m.resource()},
	})
	if err != nil {
		return
	}
	m.r.nemesis.note("restore-record")
	for _, row := range replies[0].Elems {
		if generation := row.Field("generation").Int; generation > m.record.stored {
			m.r.monitor.violation("a restore offers the update of the stored generation %d again, as generation %d",
				m.record.stored, generation)
		}
	}
	if next, open := replies[1].Elems[1].Int, replies[2].Str; next <= m.record.stored || open != "" {
		m.r.monitor.violation("generation %d is stored, and after a restore generation %d is open with %q", m.record.stored, next, open)
	}
}
