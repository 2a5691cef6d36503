package fsm

import (
	"slices"
	"strconv"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/codec"
	"phonond/redisproto/resp"
)

// audit records that an operator revoked a lock with LOCK.FORCE.
type audit struct {
	wall                               int64 // time of the revocation, Unix ms
	db                                 int
	key, owner, reason, client, holder string // client: the operator's connection; holder: the owner's (address and name)
	token                              uint64
}

// maxAudits is the number of audit records that a machine keeps.
const maxAudits = 1000

// audit appends audit records. It allocates a new slice, because clones of the machine share the old one.
func (m *machine) audit(list []audit) {
	for i := range list {
		m.sum.audit(&list[i])
	}
	all := slices.Concat(m.audits, list)
	m.audits = all[max(len(all)-maxAudits, 0):]
}

// lockAuditCmd implements LOCK.AUDIT [COUNT n].
func lockAuditCmd(v *view, args [][]byte) resp.Value {
	count, errReply := cmdarg.CountOption(args[1:])
	if errReply.IsError() {
		return errReply
	}
	list := []resp.Value{}
	for i := len(v.machine().audits) - 1; i >= 0 && int64(len(list)) < count; i-- {
		a := &v.machine().audits[i]
		list = v.appendElem(list, resp.Pairs(
			resp.Str("time-ms"), resp.Int64(a.wall),
			resp.Str("key"), resp.Str(a.key),
			resp.Str("db"), resp.Int(a.db),
			resp.Str("owner"), resp.Str(a.owner),
			resp.Str("token"), resp.Str(strconv.FormatUint(a.token, 10)),
			resp.Str("holder"), resp.Str(a.holder),
			resp.Str("reason"), resp.Str(a.reason),
			resp.Str("client"), resp.Str(a.client),
		))
	}
	return resp.List(list...)
}

// encodeAudits writes the audit records to a snapshot. They are preceded by the index of the last lock event, which is
// all that a snapshot keeps of the [journal].
func encodeAudits(e *codec.Encoder, m *machine) {
	e.Uvarint(m.journal.last)
	e.Uvarint(uint64(len(m.audits)))
	for i := range m.audits {
		a := &m.audits[i]
		e.Varint(a.wall)
		e.Uvarint(uint64(a.db))
		e.Uvarint(a.token)
		for _, s := range a.texts() {
			e.Text(*s)
		}
	}
}

func decodeAudits(d *codec.Decoder, m *machine) {
	m.journal = newJournal(d.Uvarint())
	for range d.Repeat {
		a := audit{wall: d.Varint(), db: int(d.Uvarint()), token: d.Uvarint()}
		for _, s := range a.texts() {
			*s = d.Text()
		}
		m.audits = append(m.audits, a)
	}
}

func (d *digest) audit(a *audit) {
	d.buf = append(d.buf, digestAudit, byte(a.db))
	d.number(uint64(a.wall))
	d.number(a.token)
	for _, s := range a.texts() {
		d.string(*s)
	}
}

func (a *audit) texts() []*string {
	return []*string{&a.key, &a.owner, &a.reason, &a.client, &a.holder}
}
