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

// Progress is how far a backup, a check or a restore is.
type Progress struct {
	Phase       string
	Done, Total int64 // keys
	Bytes       int64
}

// Job is a backup, a check or a restore. Progress may be called while it runs.
type Job struct {
	Client   *client.Client
	progress atomic.Pointer[Progress]
	reached  atomic.Bool // a node has answered a step: until then an error is not retried, since the address may be wrong
	closedBy string      // the id of a restore that has closed the cluster, which lets this job read it
}

// Progress returns how far the job is.
func (j *Job) Progress() Progress {
	if p := j.progress.Load(); p != nil {
		return *p
	}
	return Progress{}
}

// addProgress adds to the progress.
func (j *Job) addProgress(phase string, keys int) {
	p := j.Progress()
	if p.Phase != phase {
		p = Progress{Phase: phase}
	}
	p.Done += int64(keys)
	j.progress.Store(&p)
}

// Summary says what a backup contains.
type Summary struct {
	Header
	Groups []GroupSummary `json:"groups"`
	// Libraries is the number of the libraries of functions.
	Libraries int   `json:"libraries"`
	Bytes     int64 `json:"bytes"`
	TookMs    int64 `json:"took_ms"`
}

// GroupSummary says what a backup has of a group.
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

// groupReader is a group whose content a node keeps for this backup.
type groupReader struct {
	Group
	Reader string
	Keys   int64
}

var errUnexpected = errors.New("the node sent a reply of an unexpected form")

var errMoving = errors.New("keys are being moved between regions, and the backup could miss some: stop that with \"phononctl place --pause\", and go on after the backup with \"phononctl place --resume\"")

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
	if !places.Still { // a key could be in no region at the moment when that is copied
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

// functions copies the libraries of functions into the backup, and returns their number.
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

// Done tells the cluster that a backup is complete and stored.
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
		if err := b.Count(&s.BackupCounts); err != nil { // a restore would refuse the block
			return fmt.Errorf("region %s: %w", name, err)
		}
		j.progress.Store(&Progress{Phase: "region " + name, Done: int64(s.Keys), Total: g.Keys, Bytes: out.n})
		return out.part(partBlock, b)
	})
	return s, err
}

// read reads the present content of a group, which a node keeps until then.
func (j *Job) read(ctx context.Context, name string, begin func(groupReader) error, block func(groupReader, fsm.Block) error) error {
	g, err := j.open(ctx, name)
	if err != nil {
		return fmt.Errorf("region %s: %w", name, err)
	}
	defer j.Client.Do(context.WithoutCancel(ctx), "PHONON.BACKUP", "CLOSE", g.Reader) // if it fails, the node frees the memory after a minute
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
		next = j.fetch(ctx, g.Reader, got.number+1) // while this block is being used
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

// replyMap converts a reply of alternating names and values.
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
	block  fsm.Block // nil after the last one
	err    error
}

// attempts is how often a block is asked for if the connection breaks.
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
