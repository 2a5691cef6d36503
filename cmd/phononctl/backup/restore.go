package backup

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"phonond/client"
	"phonond/client/admin"
	"phonond/fsm"
	"phonond/redisproto/errprefix"
)

// Verify reads a whole backup, decodes every key in it, and returns what it contains.
func (j *Job) Verify(ctx context.Context, in io.Reader) (Summary, error) {
	return j.verify(ctx, in, func(context.Context, fsm.Block) error { return nil })
}

// verify is like Verify, but also passes each valid block to visit, as it is to be restored.
func (j *Job) verify(
	ctx context.Context, in io.Reader, visit func(context.Context, fsm.Block) error,
) (s Summary, err error) {
	began := time.Now()
	r, h, err := newReader(in)
	if err != nil {
		return s, err
	}
	s.Header = h
	err = r.each(parts{
		group: func(g Group) error {
			s.Groups = append(s.Groups, GroupSummary{Group: g})
			return nil
		},
		functions: func(dump []byte) error {
			codes, errReply := fsm.ParseLibraries(dump)
			if errReply.IsError() {
				return fmt.Errorf("%w: corrupt function libraries", ErrFile)
			}
			s.Libraries = len(codes)
			return nil
		},
		block: func(b fsm.Block) error {
			if len(s.Groups) == 0 {
				return fmt.Errorf("%w: it has keys without a group", ErrFile)
			}
			if err := b.Count(&s.Groups[len(s.Groups)-1].BackupCounts); err != nil {
				return fmt.Errorf("%w: corrupt near byte %d: %s",
					ErrFile, r.n, strings.TrimPrefix(err.Error(), fsm.ErrBlock.Error()+": "))
			}
			if s.Keys() == 1 {
				items, _ := b.Items() // Count has decoded them
				s.nightlyLock = s.nightlyLock || len(items) == 1 && string(items[0].Key) == NightlyLock
			}
			j.progress.Store(&Progress{Phase: "checking", Done: s.Keys()}) // the total is not known yet
			b, err := s.Groups[len(s.Groups)-1].toRestore(b)
			if err != nil {
				return err
			}
			return cmp.Or(ctx.Err(), visit(ctx, b))
		},
	})

	if err == nil {
		// A restore must raise the fencing tokens above all of the source cluster, so there must be room above them.
		if _, high := fsm.TokensAbove(s.token(began)); high != nil {
			err = fmt.Errorf("the backup cannot be restored: %w", high)
		}
	}
	s.setMetadata(r.metadata)
	s.Bytes = r.n
	s.TookMs = time.Since(began).Milliseconds()
	return s, err
}

// token returns an upper bound on the fencing tokens that the source cluster can have issued by now.
func (s Summary) token(now time.Time) (last uint64) {
	if s.Token > 0 {
		last = fsm.TokensSince(s.Token, now.Sub(time.UnixMilli(s.TimeMs)))
	}
	for _, g := range s.Groups {
		last = max(last, fsm.TokensSince(g.Token, now.Sub(time.UnixMilli(g.TimeMs))))
	}
	return last
}

// Restored is the result of a restore.
type Restored struct {
	Summary
	Restored int64   `json:"restored"` // number of keys restored; the others in the backup have expired since
	Applied  Applied `json:"applied"`
}

// Restore verifies a backup and loads it into an empty cluster, which rejects clients until the restore
// succeeds. On error, begun reports whether the cluster may still reject clients because of this restore. It is
// false if the restore was canceled or superseded.
func (j *Job) Restore(ctx context.Context, file io.ReadSeeker) (r Restored, begun bool, err error) {
	var p *plan
	r.Summary, p, err = j.measure(ctx, file)
	if err != nil {
		return r, false, err
	}
	m, err := j.metadataToRestore(ctx, r.Summary, &r.Applied)
	if err == nil {
		err = j.compareGoal(ctx, r.Summary, &r.Applied)
	}
	if err != nil {
		return r, false, err
	}
	rules, err := j.newRules(ctx, m.Rules, &r.Applied)
	// If possible, check the capacity before BEGIN shuts clients out. New placement rules change which regions need it,
	// and are added only after BEGIN, so in that case placeAndCheck does it.
	if err == nil && p != nil && len(rules) == 0 {
		err = p.checkCapacity(ctx)
	}
	if err != nil {
		return r, false, err
	}

	began := time.Now()
	id := rand.Text()
	if _, err := j.Client.Do(ctx, "PHONON.RESTORE", "BEGIN", id, r.token(began)); err != nil {
		return r, errors.Is(err, client.ErrUnknownOutcome), err
	}
	if err := j.sendSource(ctx, id, r.Header); err != nil {
		return r, !errprefix.RestoreEnded.Matches(err) && j.cancel(ctx, id) != nil, err
	}
	if len(rules) > 0 {
		if err := j.placeAndCheck(ctx, file, id, rules, p, &r.Applied); err != nil {
			ended := errprefix.RestoreEnded.Matches(err)
			if errprefix.NoCapacity.Matches(err) {
				ended = j.cancel(ctx, id) == nil
			}
			return r, !ended, err
		}
	}

	functions, err := j.load(ctx, file, id, &r)
	if err == nil && functions != nil { // load functions after the keys, so that a canceled restore leaves no functions
		_, err = j.Client.Do(ctx, "FUNCTION", "RESTORE", functions, "FLUSH")
		if errprefix.CodeUnconfirmed.Matches(err) { // failing would shut clients out until that node is back
			r.Applied.skip("confirmation", "functions", err.Error())
			err = nil
		}
	}
	if err == nil {
		err = j.restoreUsersAndSettings(ctx, m, &r.Applied)
	}
	if err == nil {
		_, err = j.Client.Do(ctx, "PHONON.RESTORE", "END", id)
	}
	r.TookMs = time.Since(began).Milliseconds()
	return r, !errprefix.RestoreEnded.Matches(err), err
}

// measure verifies a backup and estimates the capacity that it needs. The plan is nil if capacity cannot be checked.
func (j *Job) measure(ctx context.Context, file io.Reader) (s Summary, p *plan, err error) {
	// Any running node answers CAPACITY, so a wrong address fails here. STATE needs a leader, and is retried.
	if _, err := j.step(ctx, "CAPACITY"); err != nil {
		return s, nil, err
	}
	state, err := j.State(ctx)
	if err != nil {
		return s, nil, err
	}
	if state.ID != "" { // keys from an interrupted restore would count as used capacity
		s, err = j.Verify(ctx, file)
		return s, nil, err
	}
	p = j.newPlan("", false)
	s, err = j.verify(ctx, file, p.counter(file))
	return s, p, err
}

// placeAndCheck restores rules, and then checks the capacity, because they decide which regions need it. p is from
// [Job.measure].
func (j *Job) placeAndCheck(
	ctx context.Context, file io.ReadSeeker, id string, rules []admin.Place, p *plan, a *Applied,
) error {
	added, err := j.restoreRules(ctx, id, rules, a)
	if err != nil || p == nil {
		return err
	}
	if added {
		p = j.newPlan("", false)
		if _, err := eachBlock(file, func(b fsm.Block) error { return p.addBlock(ctx, b) }); err != nil {
			return err
		}
	}
	return p.checkCapacity(ctx)
}

// load sends a backup's keys, phonon's .nodelist keys last ([fsm.SplitNodelists]), and returns its functions.
func (j *Job) load(ctx context.Context, file io.ReadSeeker, id string, r *Restored) (functions []byte, err error) {
	send := func(items []fsm.BackupItem) error {
		v, err := j.Client.Do(ctx, "PHONON.RESTORE", "LOAD", id, []byte(fsm.BlockOf(items)))
		n, _ := v.(int64)
		r.Restored += n
		j.progress.Store(&Progress{Phase: "restoring", Done: r.Restored, Total: r.Keys()})
		return err
	}

	var last []fsm.Block
	functions, err = eachBlock(file, func(b fsm.Block) error {
		items, err := b.Items()
		if err != nil || r.Empty() { // the nightly job's lock would make the cluster reject the right backup
			return err
		}
		keys, nodelists := fsm.SplitNodelists(items)
		if len(nodelists) > 0 {
			last = append(last, fsm.BlockOf(nodelists)) // a copy, because the items would keep all of b in memory
		}
		return j.sendPaced(ctx, keys, send)
	})
	if err != nil {
		return nil, err
	}

	for _, b := range last {
		items, err := b.Items()
		if err == nil {
			err = j.sendPaced(ctx, items, send)
		}
		if err != nil {
			return nil, err
		}
	}
	return functions, nil
}

// sendSource tells the cluster whose backup it is restoring, so that it takes over that one's mirrors and guards.
func (j *Job) sendSource(ctx context.Context, id string, h Header) error {
	if h.ClusterID == "" {
		return nil
	}
	args := []any{"SOURCE", id, h.ClusterID, h.origin()}
	if h.LineageID != "" {
		args = append(args, "LINEAGE", h.LineageID)
	}
	if len(h.Missing) > 0 {
		args = append(args, "PARTIAL")
	}
	_, err := j.step(ctx, args...)
	if errprefix.UnknownSubcommand.Matches(err) {
		return ErrOldRelease
	}
	return err
}
