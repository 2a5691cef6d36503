package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client"
	"phonond/fsm"
)

// Progress is the progress of a Job.
type Progress struct {
	Phase       string
	Done, Total int64 // numbers of keys
}

// Job runs one backup, verification or restore. Its Progress method may be called concurrently.
type Job struct {
	Client   *client.Client
	progress atomic.Pointer[Progress]
	reached  atomic.Bool // a step has succeeded; until then errors are not retried, since the address may be wrong
	closedBy string      // id of the restore that shuts clients out, with which this job may still take a backup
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
}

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

var errMoving = errors.New("keys are being moved between regions, so the backup could miss some: run \"phononctl place --pause\" first, and \"phononctl place --resume\" afterwards")

// Create writes a backup of the cluster to w.
func (j *Job) Create(ctx context.Context, w io.Writer) (s Summary, err error) {
	began := time.Now()
	admin := j.Client.Admin()
	status, err := admin.Status(ctx)
	if err != nil {
		return s, err
	}
	regions, err := admin.Regions(ctx)
	if err != nil {
		return s, err
	}
	places, err := admin.Places(ctx)
	if err != nil {
		return s, err
	}
	if !places.Still { // a migrating key could be missing from every region's snapshot
		return s, errMoving
	}
	s.Header = Header{Cluster: status.Cluster, ClusterID: status.ClusterID, Version: status.Version, TimeMs: began.UnixMilli()}
	out, err := newWriter(w, s.Header)
	if err != nil {
		return s, err
	}
	if s.Libraries, err = j.functions(ctx, out); err != nil {
		return s, err
	}
	for _, r := range regions {
		g, err := j.group(ctx, out, r.Name)
		if err != nil {
			return s, err
		}
		s.Groups = append(s.Groups, g)
	}
	after, err := admin.Places(ctx)
	if err != nil {
		return s, err
	}
	if !after.Still || after.Move != places.Move || after.Slots != places.Slots {
		return s, errMoving
	}
	err = out.end()
	s.Bytes, s.TookMs = out.n, time.Since(began).Milliseconds()
	return s, err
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

// Done records in the cluster that a backup has completed.
func (j *Job) Done(ctx context.Context, s Summary) error {
	_, err := j.Client.Do(ctx, "PHONON.BACKUP", "DONE", s.TimeMs)
	return err
}

// group copies the content of a group into the backup.
func (j *Job) group(ctx context.Context, out *writer, name string) (s GroupSummary, err error) {
	err = j.read(ctx, name, func(g groupReader) error {
		s.Group = g.Group
		return out.group(g.Group)
	}, func(g groupReader, b fsm.Block) error {
		if err := b.Count(&s.BackupCounts); err != nil { // fail the backup now, because a restore would reject this block
			return fmt.Errorf("region %s: %w", name, err)
		}
		j.progress.Store(&Progress{Phase: "region " + name, Done: int64(s.Keys), Total: g.Keys})
		return out.part(partBlock, b)
	})
	return s, err
}

// read opens a snapshot of a group and calls block for each of its blocks.
func (j *Job) read(ctx context.Context, name string, begin func(groupReader) error, block func(groupReader, fsm.Block) error) error {
	g, err := j.open(ctx, name)
	if err != nil {
		return fmt.Errorf("region %s: %w", name, err)
	}
	defer j.Client.Do(context.WithoutCancel(ctx), "PHONON.BACKUP", "CLOSE", g.Reader) // if this fails, the node frees the snapshot after a minute
	if err := begin(g); err != nil {
		return err
	}
	for next := j.fetch(ctx, g.Reader, 1); ; {
		got := <-next
		switch {
		case got.err != nil:
			return fmt.Errorf("region %s: %w", name, got.err)
		case got.block == nil:
			return nil
		}
		next = j.fetch(ctx, g.Reader, got.number+1) // prefetch the next block
		if err := block(g, got.block); err != nil {
			return err
		}
	}
}

func (j *Job) open(ctx context.Context, name string) (g groupReader, err error) {
	args := []any{"PHONON.BACKUP", "OPEN", name}
	if j.closedBy != "" {
		args = append(args, j.closedBy)
	}
	v, err := j.Client.Do(ctx, args...)
	if err != nil {
		return g, err
	}
	m := replyMap(v)
	token, _ := m["token"].(int64)
	g.Group.Group, g.Token = name, uint64(token)
	g.TimeMs, _ = m["time-ms"].(int64)
	g.Keys, _ = m["keys"].(int64)
	if g.Reader, _ = m["reader"].(string); g.Reader == "" {
		return g, errUnexpected
	}
	return g, nil
}

// replyMap converts a RESP map, or an array of alternating names and values, to a Go map.
func replyMap(reply any) map[string]any {
	m := map[string]any{}
	switch v := reply.(type) {
	case []any:
		for i := 0; i+1 < len(v); i += 2 {
			if name, ok := v[i].(string); ok {
				m[name] = v[i+1]
			}
		}
	case map[any]any:
		for name, value := range v {
			m[fmt.Sprint(name)] = value
		}
	}
	return m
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
			if !errors.Is(got.err, client.ErrUnknownOutcome) && !errors.Is(got.err, client.ErrNotApplied) || ctx.Err() != nil {
				break
			}
		}
		c <- got
	}()
	return c
}
