package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"regexp"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client"
	"phonond/cluster/shared/bulk"
	"phonond/cmd/internal/poll"
	"phonond/fsm"
	"phonond/redisproto/errprefix"
)

// Progress is the progress of a Job.
type Progress struct {
	Phase       string
	Done, Total int64 // numbers of keys
}

// Job runs one backup, verification or restore. Its Progress method may be called concurrently.
type Job struct {
	Client Client
	// Partial lets Create omit unavailable groups that own keys: see [Header.Missing].
	Partial bool
	// Accept, if not nil, sees a backup's header before Create writes anything. An error ends the backup.
	Accept func(Header) error
	// RefuseEmpty makes Replace fail if it would delete keys for a backup that is [Summary.Empty], unless that backup
	// undoes an earlier Replace.
	RefuseEmpty bool
	// KeysOnly makes Restore ignore the backup's users, settings and placement rules.
	KeysOnly bool
	// WithUsers makes Replace restore the backup's users and settings too. Restore needs it for the metadata of the
	// cluster's own backup.
	WithUsers bool

	progress atomic.Pointer[Progress]
	reached  atomic.Bool // a step has succeeded; until then errors are not retried, since the address may be wrong
	pace     *bulk.Pacer // see [Job.pacer]
	// closedBy is the id of an unfinished restore because of which the cluster rejects clients, if any. The job passes
	// it to PHONON.BACKUP, so that it may take a backup nevertheless.
	closedBy string
	saving   bool // the job's backups hold the keys that it is about to replace
}

// Progress returns the job's current progress.
func (j *Job) Progress() Progress {
	if p := j.progress.Load(); p != nil {
		return *p
	}
	return Progress{}
}

// addProgress adds keys to the progress of a phase.
func (j *Job) addProgress(phase string, keys int) {
	p := j.Progress()
	if p.Phase != phase {
		p = Progress{Phase: phase}
	}
	p.Done += int64(keys)
	j.progress.Store(&p)
}

// Summary describes the contents of a backup.
type Summary struct {
	Header
	Groups []GroupSummary `json:"groups"`
	// Libraries is the number of function libraries.
	Libraries int   `json:"libraries"`
	Bytes     int64 `json:"bytes"`
	TookMs    int64 `json:"took_ms"`
	MetadataCounts
	metadata    metadata
	nightlyLock bool // set by [Job.Verify] if the first key is [NightlyLock]
}

// NightlyLock is the key of the lock that the nightly job holds while it takes a backup.
const NightlyLock = "phonond:nightly-backup"

// Empty reports whether a verified backup has no keys of clients.
func (s Summary) Empty() bool { return s.Keys() == 0 || s.Keys() == 1 && s.nightlyLock }

// GroupSummary describes the contents of one group in a backup.
type GroupSummary struct {
	Group
	fsm.BackupCounts
}

// Keys returns the number of keys.
func (s Summary) Keys() (n int64) {
	for _, g := range s.Groups {
		n += int64(g.Keys)
	}
	return n
}

// groupReader is a handle to a group snapshot that a node keeps for this backup.
type groupReader struct {
	Group
	Reader string
	Keys   int64
}

var errUnexpected = errors.New("unexpected reply format from the node")

var errNoTokens = errors.New(
	"the node could not read the fencing tokens of the unavailable groups, and may be stopping: try again")

// ErrUnavailable is returned by [Job.Create] if a group that owns keys is unavailable, unless [Job.Partial] is set.
var ErrUnavailable = errors.New("no leader can be reached")

// ErrOldRelease is returned if a node's release is one that phononctl does not support.
var ErrOldRelease = errors.New(
	"the cluster runs release 0.6.0 or older: use the phononctl of that release, or of 0.7.0")

// oldVersion matches the versions of those releases.
var oldVersion = regexp.MustCompile(`^v?0\.[1-6]\.`)

// keepAliveEvery is how often a backup touches its snapshots. Nodes free them after a minute.
const keepAliveEvery = 10 * time.Second

// keepAlive touches snapshots until stop is called: they may await their turn, or the backup's consumer may stall.
func (j *Job) keepAlive(ctx context.Context, readers ...groupReader) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	for _, g := range readers {
		running.Go(func() {
			for poll.Sleep(ctx, keepAliveEvery) {
				j.Client.Do(ctx, "PHONON.BACKUP", "READ", g.Reader, math.MaxInt32) // fails, but counts as a use
			}
		})
	}
	return func() {
		cancel()
		running.Wait()
	}
}

// Create writes a backup of the cluster to w. It writes nothing until it knows which groups the backup will have.
func (j *Job) Create(ctx context.Context, w io.Writer) (s Summary, err error) {
	began := time.Now()
	status, err := j.Client.Status(ctx)
	if err != nil {
		return s, err
	}
	if oldVersion.MatchString(status.Version) {
		return s, ErrOldRelease
	}
	j.reached.Store(true)
	s.Header = Header{
		Cluster:   status.Cluster,
		ClusterID: status.ClusterID,
		Version:   status.Version,
		TimeMs:    began.UnixMilli(),
		Undo:      j.saving,
	}
	s.metadata.Goal = status.Goal

	begin := []any{"PHONON.BACKUP", "BEGIN"} // opens the snapshots of all groups
	if j.closedBy != "" {
		begin = append(begin, j.closedBy)
	}
	v, err := j.retry(ctx, begin)
	switch {
	case errprefix.UnknownCommand.Matches(err), errprefix.UnknownSubcommand.Matches(err):
		return s, ErrOldRelease // the first releases have no version number
	case err != nil:
		return s, err
	}
	err = j.create(ctx, w, &s, replyMap(v))
	s.TookMs = time.Since(began).Milliseconds()
	return s, err
}

// create writes the backup that a reply to PHONON.BACKUP BEGIN describes.
func (j *Job) create(ctx context.Context, w io.Writer, s *Summary, reply map[string]any) error {
	var waiting []groupReader // the snapshots that are open, and not yet copied
	for _, v := range replyList(reply["groups"]) {
		waiting = append(waiting, parseReader(v))
	}
	defer func() { j.close(ctx, waiting...) }()
	for _, v := range replyList(reply["missing"]) {
		m := replyMap(v)
		s.Missing = append(s.Missing, Missing{Group: fmt.Sprint(m["group"]), Keys: stringList(m["keys"])})
	}
	switch {
	case len(waiting) == 0:
		return errUnexpected
	case len(s.Missing) > 0 && !j.Partial:
		return fmt.Errorf("%w for %s", ErrUnavailable, s.Lacks())
	}

	s.OriginID, _ = reply["origin"].(string)
	if lineage, _ := reply["lineage"].(string); lineage != s.origin() {
		s.LineageID = lineage
	}
	token, _ := reply["token"].(int64)
	s.Token = uint64(token)
	s.Warnings = stringList(reply["warnings"])
	if len(s.Missing) > 0 && s.Token == 0 { // even the groups in the backup have tokens, so no node has answered
		return errNoTokens
	}
	if j.Accept != nil {
		if err := j.Accept(s.Header); err != nil {
			return err
		}
	}
	m, err := j.readMetadata(ctx, reply)
	if err != nil {
		return err
	}
	m.Goal = s.metadata.Goal
	s.setMetadata(m)

	defer j.keepAlive(ctx, waiting...)()
	out, err := newWriter(w, s.Header)
	if err != nil {
		return err
	}
	s.Libraries, err = j.functions(ctx, out)
	if err != nil {
		return err
	}
	for ; len(waiting) > 0; waiting = waiting[1:] {
		if err := j.copyGroup(ctx, out, s, waiting[0]); err != nil {
			return err
		}
		j.close(ctx, waiting[0])
	}
	if err := out.jsonPart(partMetadata, m); err != nil {
		return err
	}
	err = out.end()
	s.Bytes = out.n
	return err
}

// functions copies the function libraries into the backup and returns their number.
func (j *Job) functions(ctx context.Context, out *writer) (libraries int, err error) {
	v, err := j.Client.Do(ctx, "FUNCTION", "DUMP")
	if err != nil {
		return 0, fmt.Errorf("functions: %w", err)
	}
	dump, _ := v.(string)
	codes, errReply := fsm.ParseLibraries([]byte(dump))
	switch {
	case errReply.IsError():
		return 0, fmt.Errorf("functions: %s", errReply.Str)
	case len(codes) == 0:
		return 0, nil
	}
	return len(codes), out.part(partFunctions, []byte(dump))
}

// Done records in the cluster that a backup has completed. It ignores one that lacks groups or the users.
func (j *Job) Done(ctx context.Context, s Summary) error {
	if len(s.Missing) > 0 || s.LacksUsers() {
		return nil
	}
	_, err := j.Client.Do(ctx, "PHONON.BACKUP", "DONE", s.TimeMs)
	return err
}

// copyGroup copies a snapshot into the backup, and adds it to s.
func (j *Job) copyGroup(ctx context.Context, out *writer, s *Summary, g groupReader) error {
	if err := out.jsonPart(partGroup, g.Group); err != nil {
		return err
	}
	name := g.Group.Group
	summary := GroupSummary{Group: g.Group}
	next := j.fetch(ctx, g.Reader, 1)
	for {
		got := <-next
		switch {
		case got.err != nil:
			return fmt.Errorf("region %s: %w", name, got.err)
		case got.block == nil:
			s.Groups = append(s.Groups, summary)
			return nil
		}
		next = j.fetch(ctx, g.Reader, got.number+1) // prefetch the next block

		// Fail the backup now, because a restore would reject this block.
		if err := got.block.Count(&summary.BackupCounts); err != nil {
			return fmt.Errorf("region %s: %w", name, err)
		}
		j.progress.Store(&Progress{Phase: "region " + name, Done: int64(summary.Keys), Total: g.Keys})
		if err := out.part(partBlock, got.block); err != nil {
			return err
		}
	}
}

// close frees snapshots. If that fails, their nodes do it after a minute.
func (j *Job) close(ctx context.Context, readers ...groupReader) {
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer stop()
	for _, g := range readers {
		j.Client.Do(ctx, "PHONON.BACKUP", "CLOSE", g.Reader)
	}
}

// parseReader decodes a group of the reply to PHONON.BACKUP BEGIN.
func parseReader(reply any) (g groupReader) {
	m := replyMap(reply)
	token, _ := m["token"].(int64)
	g.Token = uint64(token)
	g.Group.Group, _ = m["group"].(string)
	g.TimeMs, _ = m["time-ms"].(int64)
	g.Keys, _ = m["keys"].(int64)
	g.Reader, _ = m["reader"].(string)
	return g
}

type fetched struct {
	number int
	block  fsm.Block // nil after the last block
	err    error
}

// attempts limits the requests for one block after transient errors.
const attempts = 3

// fetch gets a block in the background.
func (j *Job) fetch(ctx context.Context, reader string, number int) <-chan fetched {
	c := make(chan fetched, 1)
	go func() {
		got := fetched{number: number}
		for range attempts {
			var v any
			v, got.err = j.Client.Do(ctx, "PHONON.BACKUP", "READ", reader, number)
			if errors.Is(got.err, redis.Nil) {
				got.err = nil
				break
			}
			if text, ok := v.(string); ok && got.err == nil {
				got.block = fsm.Block(text)
				break
			}
			transient := errors.Is(got.err, client.ErrUnknownOutcome) || errors.Is(got.err, client.ErrNotApplied)
			if !transient || ctx.Err() != nil {
				break
			}
		}
		c <- got
	}()
	return c
}
