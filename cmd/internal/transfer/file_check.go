package transfer

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"time"

	"phonond/cmd/internal/transfer/rdbfile"
	"phonond/fsm"
)

// firstEarlyCheck is the amount of data from a pipe or a gzip file after which the target's capacity is first checked.
// It is checked again whenever the amount has doubled.
const firstEarlyCheck = 16 << 20

// fileCheck observes the first pass over a file.
type fileCheck struct {
	*Copier
	now       time.Time
	sizes     sizeSample // of the keys to copy
	nextCheck int64
	invalid   int     // number of keys to copy that have a defect
	defects   []error // the first of those defects
}

// openFile checks the whole of Options.File.
func (c *Copier) openFile(ctx context.Context) (source, error) {
	now, err := c.to.now(ctx)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	c.state.Phase = checking
	c.mu.Unlock()

	check := &fileCheck{Copier: c, now: now, nextCheck: firstEarlyCheck}
	f, err := rdbfile.Open(ctx, c.o.File, c.o.File.Size(), rdbfile.Observer{
		Entry: func(e *rdbfile.Entry) error {
			check.add(e)
			return check.capacity(ctx, nil, 0)
		},
		Partial: func(e *rdbfile.Entry, size int64) error { return check.capacity(ctx, e, size) },
	})
	c.parts[0].Store(0)
	if err == nil && check.invalid > 0 {
		err = fmt.Errorf(
			"the file has invalid values (%d); leave out their keys with --exclude to import the others:\n%w",
			check.invalid, errors.Join(check.defects...))
	}
	if err != nil {
		return nil, fmt.Errorf("nothing was copied from %s: %w", c.o.File.Name(), err)
	}

	if f.Unverified {
		c.o.Log("The file has no checksum, so damage inside a value cannot be detected.")
	}
	from := &fileSource{File: f, file: c.o.File, target: c.to, asOf: now.UnixMilli(), sizes: check.sizes.keys}
	return from, c.findFileGaps(f)
}

func (c *Copier) findFileGaps(f *rdbfile.File) error {
	if len(f.Modules) > 0 {
		c.addGap("the data that these module types keep outside of values is not copied: %s", strings.Join(f.Modules, ", "))
	}
	if f.Shard {
		c.addGap("the file is from one shard of a Redis Cluster: also import the files of the other shards")
	}
	switch {
	case f.AOFBase || namesAOFBase(c.o.File.Name()):
		return c.refuseStale(
			"the RDB data is the base of an append-only file, and lacks the writes since its last rewrite",
			rdbfile.AOFAdvice)
	case f.Trailing:
		why := fmt.Sprintf("other data follows the RDB data at offset %d", f.End)
		return c.refuseStale(why, "check that it is a single RDB file")
	}
	return nil
}

// namesAOFBase reports whether a file's name shows that it is the base of an append-only file (AOF), to which Redis
// adds later writes in other files. The contents do not say so if an ordinary snapshot was made the base, or if Redis 7
// has adopted the AOF of an older version. The latter keeps its name, and has a manifest beside it.
func namesAOFBase(path string) bool {
	path = strings.TrimSuffix(path, ".gz")
	_, err := os.Stat(path + ".manifest")
	adopted := err == nil && strings.HasSuffix(path, ".aof")
	return adopted || aofBaseName.MatchString(path)
}

var aofBaseName = regexp.MustCompile(`\.aof\.\d+\.base\.rdb$`)

// copies reports whether an entry is selected and has not expired.
func (c *fileCheck) copies(e *rdbfile.Entry) bool {
	return c.wantedDB(e.DB) && c.wanted(e.Key) && (e.Expires == rdbfile.NoExpiry || e.Expires > c.now.UnixMilli())
}

// sampleOf returns the memory that an entry takes in the cluster, but no less than atLeast.
func sampleOf(e *rdbfile.Entry, atLeast int64) sampledKey {
	size := max(fsm.EstimateMemory(e.Key, e.Type, e.Length, e.Content, e.Expires != rdbfile.NoExpiry), atLeast)
	return sampledKey{db: e.DB, own: size, Growth: Growth{Key: e.Key, Bytes: size}}
}

func (c *fileCheck) add(e *rdbfile.Entry) {
	c.parts[0].Add(1)
	if !c.copies(e) {
		return
	}
	c.sizes.add(sampleOf(e, 0))
	if e.Defect != nil {
		c.invalid++
		if c.invalid <= maxExamples {
			c.defects = append(c.defects, e.Defect)
		}
	}
}

// capacity returns an error if the target cannot hold what has been read so far. It applies only to a pipe or a gzip
// file, which may be arbitrarily long, and is kept in a temporary file as it is read.
//
// size is the number of bytes read since the last complete key. They belong to the unfinished entry e, or to records
// other than keys if e is nil.
func (c *fileCheck) capacity(ctx context.Context, e *rdbfile.Entry, size int64) error {
	const maxShrink = 4 // a Redis stream can take several times more space in the file than in memory
	unfinished := sampledKey{Growth: Growth{Bytes: size}}
	if e != nil {
		unfinished = sampleOf(e, size/maxShrink)
	}
	total := c.sizes.total + unfinished.Bytes
	if total < c.nextCheck || c.o.CheckCapacity == nil || !c.o.File.Streamed() {
		return nil
	}
	if e != nil && !c.copies(e) {
		return nil
	}

	c.nextCheck = 2 * total
	growth, err := c.growth(ctx, append([]sampledKey{unfinished}, c.sizes.keys...))
	if err != nil {
		return err
	}
	if err := c.o.CheckCapacity(ctx, growth); err != nil {
		return fmt.Errorf("its first keys are already too much: %w", err)
	}
	return nil
}
