package fsm

import (
	"net/url"
	"strconv"
	"strings"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/lineage"
	"phonond/redisproto/resp"
)

// Marks are the rows of sqlguard's table that say which clusters write it. Each has a name and a number:
//
//	write/CLUSTER/LINEAGE        the time of the cluster's last write, in Unix ms
//	token/CLUSTER/GROUP/EPOCH    the group's last token at its first write in that epoch
//
// A recovery begins an epoch whose tokens are far above those of the lost replicas. If these return, the second kind
// shows them that they were replaced, although they have the same cluster id.
const (
	writeMark = "write"
	tokenMark = "token"
)

// markRefresh is how old, in ms, the time of the last write may get. All transactions of a cluster share that row, so
// they must seldom write it.
const markRefresh = 1000

// tableMarks is what the marks of a table mean to one group.
type tableMarks struct {
	cluster   lineage.Cluster
	others    []lineage.Writer
	lastWrite int64 // that of cluster, or 0 if it has never written the table
	writeName string
	hasWrite  bool   // there is a mark named writeName. A restore can give a cluster another lineage, and so another name
	token     uint64 // the highest in the group's marks
	tokenName string // that of the group's current epoch
	hasToken  bool   // there is a mark named tokenName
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
	m = tableMarks{
		cluster:   cluster,
		writeName: markName(writeMark, cluster.ID, cluster.Lineage),
		tokenName: groupPrefix + strconv.FormatUint(epoch, 10),
	}
	for text != "" {
		var name, number string
		name, text, _ = strings.Cut(text, " ")
		number, text, _ = strings.Cut(text, " ")
		value, ok := cmdarg.ParseCount([]byte(number))
		if !ok {
			return m, false
		}
		if strings.HasPrefix(name, groupPrefix) {
			m.token = max(m.token, uint64(value))
			m.hasToken = m.hasToken || name == m.tokenName
		} else if writer, is := strings.CutPrefix(name, writeMark+"/"); is {
			m.addWriter(writer, value)
			m.hasWrite = m.hasWrite || name == m.writeName
		}
	}
	return m, true
}

func (m *tableMarks) addWriter(name string, time int64) {
	id, ancestor, _ := strings.Cut(name, "/")
	w := lineage.Writer{Time: time}
	w.ID, _ = url.QueryUnescape(id)
	w.Lineage, _ = url.QueryUnescape(ancestor)
	if w.ID == m.cluster.ID {
		m.lastWrite = max(m.lastWrite, time)
	} else {
		m.others = append(m.others, w)
	}
}

// foreignWriter returns a cluster whose writes keep this one out of the table.
//
// Within a lineage, one cluster writes at a time. Clusters of different lineages share the table once an operator has
// admitted them, and a successor inherits that.
func (m *tableMarks) foreignWriter() (w lineage.Writer, found bool) {
	admitted := m.lastWrite != 0 || len(m.others) == 0
	for _, other := range m.others {
		switch {
		case m.cluster.Succeeds(other):
			admitted = true
		case other.Lineage == m.cluster.Lineage && other.Time > m.lastWrite:
			return other, true
		case other.Time >= w.Time:
			w = other
		}
	}
	return w, !admitted
}

// due returns the names and values of the marks that a transaction must write. If an operator has accepted the table,
// they make this cluster its latest writer, whatever the others' clocks have said.
func (m *tableMarks) due(lastToken uint64, now int64, accepted bool) (marks []resp.Value) {
	if accepted || !m.hasToken {
		marks = append(marks, resp.Str(m.tokenName), resp.Int64(int64(lastToken)))
	}
	if accepted {
		for _, other := range m.others {
			if other.Lineage == m.cluster.Lineage {
				now = max(now, other.Time+1)
			}
		}
	}
	if accepted || !m.hasWrite || now-m.lastWrite >= markRefresh {
		marks = append(marks, resp.Str(m.writeName), resp.Int64(now))
	}
	return marks
}
