package proposer

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadership"
	"phonond/fsm"
	"phonond/fsm/oplog"
)

// previewLifetime is how long a preview is reused. Each change makes it share less memory with the real state.
const previewLifetime = time.Second

// previewBytes bounds what the commands on a preview may allocate. The real state allocates the same again.
const previewBytes = 16 << 20

// preview is a copy of the state on which the proposer applies the entries in flight ahead of their commit. Apply
// is deterministic, so the copy is exactly what the next entry will find, provided that the earlier ones commit.
// If they do not, that entry is lost or void as well.
//
// The entries come from the log, because some commands depend on their entry's index.
type preview struct {
	fsm.Machine
	lead    *leadership.Period
	created time.Time
}

// usable reports whether the preview belongs to lead, and the applied state has not overtaken it.
func (v *preview) usable(lead *leadership.Period, appliedIndex uint64) bool {
	return v.lead == lead && v.Index() >= appliedIndex
}

// previewState returns the state after all proposed entries, or nil if that is the applied state. If the entries need
// too much memory to apply them twice, it waits for them.
func (p *Proposer) previewState(lead *leadership.Period) (fsm.Machine, error) {
	last := p.lastIndex()
	if last == 0 {
		return nil, nil
	}

	m := p.cfg.State.Lock()
	done := m.Index()
	if done < last && !p.preview.usable(lead, done) {
		p.preview = preview{Machine: m.Preview(), lead: lead, created: time.Now()}
		p.preview.LimitCharges(previewBytes)
	}
	p.cfg.State.Unlock()
	if done >= last {
		return nil, nil
	}

	for index := p.preview.Index() + 1; index <= last; index++ {
		if err := p.previewEntry(index); errors.Is(err, fsm.ErrCharges) {
			p.preview = preview{}
			<-p.last.done
			return nil, nil
		} else if err != nil {
			if errors.Is(err, fsm.ErrDiverged) {
				p.cfg.Log.Error("the preview of uncommitted entries differs from the state; this is a bug in phonond",
					"error", err)
			}
			p.preview = preview{}
			return nil, groupapi.ErrNotLeader // a new leader has truncated the log
		}
	}
	return p.preview.Machine, nil
}

// lastIndex returns the index of the last proposed entry, or 0 if its outcome is known.
//
// Raft assigns the index on its own goroutine, some time after the proposal, so lastIndex may have to wait for that.
func (p *Proposer) lastIndex() uint64 {
	for !p.last.finished() {
		index, appended := p.cfg.Raft.IndexOf(p.last.data)
		if index != 0 {
			return index
		}
		select {
		case <-appended:
		case <-p.last.done:
		}
	}
	return 0
}

// previewEntry applies one entry of the log to the preview. It reports the blocked calls that the entry serves, so that
// the next entry does not repeat them.
func (p *Proposer) previewEntry(index uint64) error {
	var l raft.Log
	if err := p.cfg.Raft.GetLog(index, &l); err != nil || l.Type != raft.LogCommand {
		return err
	}
	e, _, err := applied.Decode(p.cfg.Raft, &l)
	if err != nil {
		return err
	}

	outcomes, err := p.preview.Apply(index, l.Term, e)
	for i, out := range outcomes {
		if r := &e.Requests[i]; r.Kind == oplog.Wait && out.Status == fsm.Applied {
			p.cfg.Waiters.NoteServed(r.ProposerID, r.Seq)
		}
	}
	return err
}
