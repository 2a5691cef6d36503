package transfer

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"reflect"
	"slices"
	"time"

	"phonond/cluster/shared/atomicfile"
	"phonond/cmd/internal/poll"
)

// scanPosition is a position in the source: a database, and a SCAN cursor or an offset in a file.
type scanPosition struct {
	DB     int    `json:"db"`
	Cursor uint64 `json:"cursor,string"`
}

// scanRange is a range of the source that has been copied or compared.
type scanRange struct {
	From  scanPosition `json:"from"`
	To    scanPosition `json:"to"` // start of the next range
	Tally Tally        `json:"tally"`
}

// job identifies a copy. A state file is used only for the same job.
type job struct {
	From      string      `json:"from"`
	FromID    string      `json:"from_id"`
	To        string      `json:"to"`
	ToID      string      `json:"to_id"`
	Databases map[int]int `json:"databases,omitempty"`
	Match     string      `json:"match,omitempty"`
	Exclude   []string    `json:"exclude,omitempty"`
}

// sameCopy reports whether two jobs copy the same keys between the same servers. It ignores the names of the servers,
// because a cluster has many addresses.
func (j job) sameCopy(other job) bool {
	j.From = other.From
	j.To = other.To
	return reflect.DeepEqual(j, other)
}

// state is the state file: see the package comment.
type state struct {
	Version int         `json:"version"`
	Job     job         `json:"job"`
	Phase   string      `json:"phase"`
	Done    []scanRange `json:"done"`  // ranges completed in this phase
	Tally   Tally       `json:"tally"` // counts of the previous phase
	TookMs  int64       `json:"took_ms"`
	Run     string      `json:"run"`                       // random id of the process that writes the file
	AsOfMs  int64       `json:"as_of_ms,omitempty,string"` // see fileSource.asOf
}

const stateVersion = 1

// checkpointInterval is how often the state is saved. After a kill, the next run repeats the pages completed
// since the last save and those in progress.
const checkpointInterval = time.Second

// open resumes from the state file, if it belongs to this job.
func (c *Copier) open() error {
	from, fromID := c.from.identity()
	s, err := c.loadState(state{
		Version: stateVersion,
		Phase:   copying,
		Job: job{
			From:      from,
			FromID:    fromID,
			To:        c.to.Name,
			ToID:      c.to.id,
			Databases: c.o.Databases,
			Match:     c.o.Match,
			Exclude:   c.o.Exclude,
		},
	})
	if err != nil {
		return err
	}

	if f, ok := c.from.(*fileSource); ok {
		s.AsOfMs = cmp.Or(s.AsOfMs, f.asOf)
		f.asOf = s.AsOfMs
	}
	c.mu.Lock()
	c.state = s
	c.all = s.sum()
	c.before = s.TookMs
	c.state.Run = rand.Text()
	c.mu.Unlock()
	return c.write() // fail now if the file cannot be written
}

// loadState returns the state in the file, or fresh if the file belongs to another job.
func (c *Copier) loadState(fresh state) (state, error) {
	if !c.hasStateFile() {
		return fresh, nil
	}
	data, err := atomicfile.Read(c.o.State)
	if errors.Is(err, fs.ErrNotExist) {
		return fresh, nil
	}
	var old state
	if err == nil {
		err = json.Unmarshal(data, &old)
	}
	if err == nil && old.Version == stateVersion && old.Phase == "" { // starting over would overwrite the file
		err = errors.New("it has no phase")
	}

	why := ""
	existed := func(k Keys) bool { return k.Reason == ErrExists.Error() }
	switch {
	case err != nil:
		return fresh, fmt.Errorf(
			"%s cannot be read as the state file of a copy: remove it, or name another file with --state: %w",
			c.o.State, err)
	case old.Version != stateVersion:
		return fresh, fmt.Errorf("the state file %s was written by another release of phononctl: continue with that release, or remove the file to start from the beginning",
			c.o.State)
	case old.Job.FromID != fresh.Job.FromID && c.o.File != nil:
		why = "the file has other contents"
	case old.Job.FromID != fresh.Job.FromID:
		why = "the source is another server, or was restarted since"
	case old.Job.ToID != fresh.Job.ToID:
		why = "the target is another server, or was restarted since"
	case !old.Job.sameCopy(fresh.Job):
		why = "the interrupted copy selected other keys or databases"
	case c.o.Existing == Replace && slices.ContainsFunc(old.sum().Skipped, existed):
		why = "the interrupted copy skipped keys that exist in the target, which --replace has to overwrite"
	default:
		if keys := old.sum().Keys; keys > 0 {
			c.o.Log(fmt.Sprintf("Resuming the interrupted copy after %d keys.", keys))
		}
		if old.Phase == comparing { // either side may have changed since it was compared
			old.Done = nil
		}
		return old, nil
	}
	c.o.Log("The copy starts from the beginning. It cannot continue from " + c.o.State + ", because " + why + ".")
	return fresh, nil
}

// hasStateFile reports whether there is a state file.
func (c *Copier) hasStateFile() bool { return c.o.State != "" && !c.o.DryRun }

// save writes the state, unless another process uses the file.
func (c *Copier) save() error {
	if c.taken() {
		return fmt.Errorf("%w %s", ErrTaken, c.o.State)
	}
	return c.write()
}

// taken reports whether another process has written the state file since this one did.
func (c *Copier) taken() bool {
	if !c.hasStateFile() {
		return false
	}
	var now state
	data, err := atomicfile.Read(c.o.State)
	return err == nil && json.Unmarshal(data, &now) == nil && now.Run != c.state.Run
}

func (c *Copier) write() error {
	if !c.hasStateFile() {
		return nil
	}
	c.mu.Lock()
	c.state.TookMs = c.took()
	data, err := json.MarshalIndent(c.state, "", "  ")
	c.mu.Unlock()
	if err == nil {
		err = atomicfile.Replace(c.o.State, append(data, '\n'))
	}
	return err
}

// took returns the duration of the copy in ms, earlier runs included.
func (c *Copier) took() int64 { return c.before + time.Since(c.began).Milliseconds() }

// checkpointLoop saves the state periodically until ctx is done, and then once more.
func (c *Copier) checkpointLoop(ctx context.Context, fail func(error)) {
	for more := true; more; {
		more = poll.Sleep(ctx, checkpointInterval)
		if err := c.save(); err != nil {
			fail(err)
		}
	}
}

// removeState removes the state file after the copy is complete.
func (c *Copier) removeState() error {
	if !c.hasStateFile() || c.taken() {
		return nil
	}
	return os.Remove(c.o.State)
}

// sum returns the tally of both phases.
func (s *state) sum() (t Tally) {
	t.add(s.Tally)
	for _, d := range s.Done {
		t.add(d.Tally)
	}
	return t
}

// join adds a completed range and merges it with adjacent ones, which keeps the list about as short as the
// number of workers.
func (s *state) join(done scanRange) {
	s.Done = slices.DeleteFunc(s.Done, func(d scanRange) bool {
		switch {
		case d.To == done.From:
			done.From = d.From
		case done.To == d.From:
			done.To = d.To
		default:
			return false
		}
		done.Tally.add(d.Tally)
		return true
	})
	s.Done = append(s.Done, done)
}

// pageDone records that a page is done.
func (c *Copier) pageDone(p page, t Tally) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.all.add(t)
	p.part.Store(0)
	c.state.join(scanRange{From: p.from, To: p.to, Tally: t.clone()})
}
