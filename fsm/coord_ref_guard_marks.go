package fsm

import (
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/lineage"
	"phonond/redisproto/resp"
)

// Marks are the rows of sqlguard's table that say which clusters write it. Each has a name and a number:
//
//	write/CLUSTER/LINEAGE        the time of the cluster's last write, in Unix ms
//	token/CLUSTER/GROUP/EPOCH    a token that the group has issued at its first write in that epoch
//	progress/CLUSTER/GROUP       the time of the group's last write, in Unix ms: see [seenTable]
//	admit/LINEAGE/OTHER          1: an operator has let LINEAGE write the table although OTHER has written it
//	takeover/LINEAGE             a token above the generations that had begun when an operator last accepted the table
//	copy/LINEAGE/CLUSTER         a token above the generations that the cluster has from a backup, once it has stored one
//	birth/CLUSTER/GROUP          when a record was queued that the group has stored in the empty table, in Unix ms
//
// A recovery begins an epoch whose tokens are far above those of the lost replicas. If these return, the second kind
// shows them that they were replaced, although they have the same cluster id.
//
// takeover and copy bound the generations of which another cluster may have stored a copy that lacks later updates.
//
// Only the earliest birth counts, and a table without one is taken to be old. So no right worker is refused if a birth
// is lost, as when a worker skips a mark that a concurrent transaction is writing, and that one rolls back.
const (
	writeMark    = "write"
	tokenMark    = "token"
	progressMark = "progress"
	admitMark    = "admit"
	takeoverMark = "takeover"
	copyMark     = "copy"
	birthMark    = "birth"
	// emptyMark is no row. A worker adds it if the table had no rows at all before its transaction.
	emptyMark = "empty"
)

// markRefresh is how old, in ms, the time of the last write may get. All transactions of a cluster share that row, so
// they must seldom write it.
const markRefresh = 1000

// tableMarks is what the marks of a table mean to one group.
type tableMarks struct {
	cluster   lineage.Cluster
	values    map[string]int64
	others    []lineage.Writer // by id, each with its latest lineage: a restore can give a cluster another
	lastWrite int64            // that of cluster, or 0 if it has never written the table
	tokenName string           // that of the group's current epoch
	birthName string           // that of the group
	progress  int64            // that of the group, or 0
	birth     int64            // the earliest, or 0
	token     uint64           // the highest in the group's marks
	anyToken  uint64           // the highest in those of any cluster
	doubted   uint64           // up to this generation, an equal guard may be another cluster's
}

func markName(parts ...string) string {
	for i, part := range parts {
		parts[i] = url.QueryEscape(part)
	}
	return strings.Join(parts, "/")
}

// parseMarks parses "name value name value ...". It ignores the kinds of marks that a later release may add.
func parseMarks(text string, cluster lineage.Cluster, group string, epoch uint64) (m tableMarks, ok bool) {
	groupPrefix := markName(tokenMark, cluster.ID, group, "")
	m = tableMarks{cluster: cluster, values: map[string]int64{}, tokenName: groupPrefix + strconv.FormatUint(epoch, 10)}
	m.birthName = markName(birthMark, cluster.ID, group)
	takeover, copyPrefix, ownCopy := m.takeoverName(), markName(copyMark, cluster.Lineage, ""), m.copyName()
	writers := map[string]lineage.Writer{}
	for text != "" {
		var name, number string
		name, text, _ = strings.Cut(text, " ")
		number, text, _ = strings.Cut(text, " ")
		value, ok := cmdarg.ParseCount([]byte(number))
		if !ok {
			return m, false
		}
		m.values[name] = value
		if strings.HasPrefix(name, groupPrefix) {
			m.token = max(m.token, uint64(value))
		}
		switch kind, rest, _ := strings.Cut(name, "/"); {
		case kind == writeMark:
			if w := parseWriter(rest, value); w.Time >= writers[w.ID].Time {
				writers[w.ID] = w
			}
		case kind == birthMark && (m.birth == 0 || value < m.birth):
			m.birth = value
		case kind == tokenMark:
			m.anyToken = max(m.anyToken, plausible(uint64(value)))
		case name == takeover, strings.HasPrefix(name, copyPrefix) && name != ownCopy:
			m.doubted = max(m.doubted, plausible(uint64(value)))
		}
	}
	m.progress = m.values[markName(progressMark, cluster.ID, group)]
	m.lastWrite = writers[cluster.ID].Time
	delete(writers, cluster.ID)
	for _, id := range slices.Sorted(maps.Keys(writers)) {
		m.others = append(m.others, writers[id])
	}
	return m, true
}

// plausible returns 0 for a number that no cluster can have issued, which must not use up the tokens.
func plausible(token uint64) uint64 {
	if token > maxStartToken {
		return 0
	}
	return token
}

func parseWriter(name string, time int64) lineage.Writer {
	id, ancestor, _ := strings.Cut(name, "/")
	w := lineage.Writer{Time: time}
	w.ID, _ = url.QueryUnescape(id)
	w.Lineage, _ = url.QueryUnescape(ancestor)
	return w
}

func (m *tableMarks) takeoverName() string { return markName(takeoverMark, m.cluster.Lineage) }

func (m *tableMarks) copyName() string { return markName(copyMark, m.cluster.Lineage, m.cluster.ID) }

func (m *tableMarks) id() tableID { return tableID{token: m.token, doubted: m.doubted} }

func (m *tableMarks) has(name string) bool {
	_, ok := m.values[name]
	return ok
}

// empty reports whether nobody has written the table, not even a worker of 0.7.0.
func (m *tableMarks) empty() bool { return m.has(emptyMark) && len(m.values) == 1 }

// clockMargin is how far, in ms, the clocks of the groups that write a table's first rows may differ.
const clockMargin = 1000

// bornAfter reports whether the table still had no rows at a time. That says nothing against it once an operator has
// accepted it, or a predecessor has stored a backup's records in it.
func (m *tableMarks) bornAfter(time int64) bool { return m.doubted == 0 && m.birth > time+clockMargin }

func (m *tableMarks) isKin(w lineage.Writer) bool { return w.Lineage == m.cluster.Lineage }

// writtenByLineage reports whether this cluster, or another of its lineage, has written the table.
func (m *tableMarks) writtenByLineage() bool {
	return m.lastWrite != 0 || slices.ContainsFunc(m.others, m.isKin)
}

// displacedBy reports whether an operator has let the lineage of w take the table over from this one.
func (m *tableMarks) displacedBy(w lineage.Writer) bool {
	return m.has(markName(admitMark, w.Lineage, m.cluster.Lineage))
}

// excludedBy reports whether the writes of another cluster keep this one out of the table.
//
// Within a lineage, one cluster writes at a time. A lineage must be admitted beside each other one. So one acceptance
// shuts out the earlier writers, and two lineages share the table once both are accepted. A successor inherits that.
func (m *tableMarks) excludedBy(w lineage.Writer) bool {
	if m.isKin(w) {
		return !m.cluster.Succeeds(w) && w.Time > m.lastWrite
	}
	return !m.has(markName(admitMark, m.cluster.Lineage, w.Lineage))
}

// foreignWriter returns the latest writer that keeps this cluster out. One that has displaced it comes first, because
// an operator must know that accepting the table would share it with that one.
func (m *tableMarks) foreignWriter() (w lineage.Writer, found bool) {
	for _, other := range m.others {
		if !m.excludedBy(other) {
			continue
		}
		displaced := m.displacedBy(other)
		if !found || displaced && !m.displacedBy(w) || displaced == m.displacedBy(w) && other.Time > w.Time {
			w, found = other, true
		}
	}
	return w, found
}

// dueMarks lists the names and values of the marks that a transaction must write.
type dueMarks []resp.Value

func (d *dueMarks) add(name string, value int64) { *d = append(*d, resp.Str(name), resp.Int64(value)) }

// takeOver returns the marks that admit this cluster beside all other lineages. token is above all generations.
func (m *tableMarks) takeOver(token uint64) (due dueMarks) {
	due.add(m.takeoverName(), int64(token))
	for _, other := range m.others {
		if !m.isKin(other) {
			due.add(markName(admitMark, m.cluster.Lineage, other.Lineage), 1)
		}
	}
	return due
}

// routine returns the mark of the cluster's last write, if it is due. If an operator has accepted the table, it makes
// this cluster the latest writer of its lineage, whatever the others' clocks have said.
func (m *tableMarks) routine(now int64, accepted bool) (due dueMarks) {
	for _, other := range m.others {
		if accepted && m.isKin(other) {
			now = max(now, other.Time+1)
		}
	}
	name := markName(writeMark, m.cluster.ID, m.cluster.Lineage)
	if accepted || !m.has(name) || now-m.lastWrite >= markRefresh {
		due.add(name, now)
	}
	return due
}
