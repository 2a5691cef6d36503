package chaos

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"phonond/scripts/harness/proctest"
)

// watchEvery is the interval of all checks of the nodes.
const watchEvery = time.Second

// digests checks that every replica has the same state after the same entry, over all nodes and the
// whole run.
type digests struct {
	r    *rig
	mu   sync.Mutex
	seen map[entry]string
	many int // how often two replicas were compared
}

// entry identifies an entry of a group's log.
type entry struct {
	group string
	index int64
}

// maxDigests is how many digests are kept. Then the collection begins again. A run of an hour has
// fewer.
const maxDigests = 1 << 20

func newDigests(r *rig) *digests { return &digests{r: r, seen: map[entry]string{}} }

// follow asks one node after the other for the state of all replicas.
func (d *digests) follow(ctx context.Context) {
	tick := time.NewTicker(watchEvery)
	defer tick.Stop()
	for n := 0; ; n++ {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		k, split := d.r.keepers[n%len(d.r.keepers)], d.r.splits.Load()
		if list, err := k.node.Replicas(); err == nil && split%2 == 0 && split == d.r.splits.Load() {
			d.compare(list)
		}
	}
}

// forget is called when groups have other states than before.
func (d *digests) forget() {
	d.mu.Lock()
	defer d.mu.Unlock()
	clear(d.seen)
}

func (d *digests) compare(list []proctest.Replica) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.seen) > maxDigests {
		clear(d.seen)
	}
	for _, r := range list {
		at := entry{r.Group, r.Index}
		switch was, ok := d.seen[at]; {
		case !ok:
			d.seen[at] = r.Digest
		case was != r.Digest:
			d.r.faults.add("group %s after entry %d: %s has digest %s, another had %s", r.Group, r.Index, r.Node, r.Digest, was)
		default:
			d.many++
		}
	}
}

func (d *digests) compared() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.many
}

// leads reads the logs of the nodes while they grow. They name every leader with its term; two
// nodes must not lead in the same term. Messages about defects are violations, too.
type leads struct {
	r      *rig
	mu     sync.Mutex
	terms  map[term]string // the leader of each term
	before int             // the number of terms before the last recovery
	read   map[string]*tail
}

type term struct {
	group string
	term  int64
}

// how much of the log was read
type tail struct {
	at   int64
	rest []byte // an incomplete line at the end
}

// defects are texts that no log may have. "goroutine " is in every stack trace.
var defects = []string{"DATA RACE", "panic", "goroutine ", "which is a defect", "differs from the leader"}

func newLeads(r *rig) *leads { return &leads{r: r, terms: map[term]string{}, read: map[string]*tail{}} }

func (l *leads) follow(ctx context.Context) {
	tick := time.NewTicker(watchEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		l.look()
	}
}

// look reads the new lines of all logs.
func (l *leads) look() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, k := range l.r.keepers {
		if err := l.readOn(k.node); err != nil {
			l.r.faults.add("the log of %s: %v", k.node.ID, err)
		}
	}
}

func (l *leads) readOn(n *proctest.Node) error {
	t := l.read[n.ID]
	if t == nil {
		t = &tail{}
		l.read[n.ID] = t
	}
	f, err := os.Open(n.LogFile())
	if err != nil {
		return err
	}
	defer f.Close()
	b, err := io.ReadAll(io.NewSectionReader(f, t.at, 1<<62))
	if err != nil {
		return err
	}
	t.at += int64(len(b))
	b = append(t.rest, b...)
	end := bytes.LastIndexByte(b, '\n') + 1
	t.rest = bytes.Clone(b[end:])
	for line := range bytes.Lines(b[:end]) {
		l.line(n.ID, line)
	}
	return nil
}

func (l *leads) line(node string, line []byte) {
	for _, text := range defects {
		if bytes.Contains(line, []byte(text)) {
			l.r.faults.add("%s says: %.500s", node, line)
			break
		}
	}
	var m struct {
		Msg, Group string
		Term       int64
	}
	if json.Unmarshal(line, &m) != nil || m.Msg != "leading" {
		return
	}
	at := term{m.Group, m.Term}
	if other, ok := l.terms[at]; ok && other != node && l.r.splits.Load()%2 == 0 {
		l.r.faults.add("group %s has two leaders in term %d: %s and %s", m.Group, m.Term, other, node)
	}
	l.terms[at] = node
}

func (l *leads) seen() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.before + len(l.terms)
}

// forget is called at the end of a recovery: until then, a region that was apart may have had its own leader in a term.
func (l *leads) forget() {
	l.look()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.before += len(l.terms)
	clear(l.terms)
}

// The limits of a node at any time, and at rest.
const (
	maxRSS       = 768 << 20 // in bytes; ten times as much as a node of this size needs
	spareFiles   = 24        // how many more descriptors than at the first rest; connections may still be closing
	spareDisk    = 256 << 20 // how many more bytes than at the first rest; twice as many as ever observed: logs of some thousand entries, two snapshots, the reserve
	pooled       = 2         // connections that raft keeps to each replica once it has needed them
	maxSnapshots = 2         // for each group
	restTimeout  = 20 * time.Second
)

// footprint has the resources of a process.
type footprint struct {
	rss   int64 // memory in bytes
	files int   // open file descriptors
	disk  int64 // the size of its data directory, in bytes
}

// grown returns an error if a process at rest has more resources than at the first rest and the
// limits allow.
func (p footprint) grown(first footprint, files int) error {
	if p.files > first.files+files {
		return fmt.Errorf("%d descriptors, %d at first", p.files, first.files)
	}
	if p.disk > first.disk+spareDisk {
		return fmt.Errorf("%d MiB in the data directory, %d at first", p.disk>>20, first.disk>>20)
	}
	return nil
}

func footprintOf(pid int, dir string) (p footprint, err error) {
	proc := filepath.Join("/proc", strconv.Itoa(pid))
	files, err := os.ReadDir(filepath.Join(proc, "fd"))
	if err != nil {
		return p, err
	}
	p.files = len(files)
	status, err := os.ReadFile(filepath.Join(proc, "status"))
	if err != nil {
		return p, err
	}
	for line := range strings.Lines(string(status)) {
		if rest, ok := strings.CutPrefix(line, "VmRSS:"); ok {
			kib, _, _ := strings.Cut(strings.TrimSpace(rest), " ")
			p.rss, err = strconv.ParseInt(kib, 10, 64)
			p.rss <<= 10
		}
	}
	if err != nil {
		return p, err
	}
	p.disk, err = diskUse(dir)
	return p, err
}

// statBlock is the unit in which stat counts the blocks of a file, whatever the file system uses.
const statBlock = 512

// diskUse returns how much space the files of a directory use, in bytes. Of a log file that was
// allocated in advance, only the written part counts. Files that disappear meanwhile are ignored.
func diskUse(dir string) (sum int64, err error) {
	err = filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if os.IsNotExist(err) {
			return nil
		}
		if err != nil || e.IsDir() {
			return err
		}
		if info, err := e.Info(); err == nil {
			if s, ok := info.Sys().(*syscall.Stat_t); ok {
				sum += s.Blocks * statBlock
			}
		}
		return nil
	})
	return sum, err
}

// leftovers returns an error if a node at rest has unfinished files, or more snapshots than it
// should keep.
func leftovers(dir string) error {
	snapshots := map[string]int{}
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case strings.HasSuffix(path, ".tmp"), strings.HasSuffix(path, ".new"):
			return fmt.Errorf("the file %s should have been removed", path)
		case e.IsDir() && filepath.Base(filepath.Dir(path)) == "snapshots":
			snapshots[filepath.Dir(path)]++
		}
		return nil
	})
	for dir, n := range snapshots {
		if n > maxSnapshots && err == nil {
			err = fmt.Errorf("%s has %d snapshots, not %d", dir, n, maxSnapshots)
		}
	}
	return err
}

// peaks checks the memory, descriptors and disks of all running processes.
func (r *rig) peaks() {
	for _, k := range r.keepers {
		pid := k.pid()
		if pid == 0 {
			continue
		}
		p, err := footprintOf(pid, k.node.DataDir)
		if err != nil {
			continue // the process has ended
		}
		if p.rss > maxRSS {
			r.faults.add("%s has %d MiB of memory", k.node.ID, p.rss>>20)
		}
		r.measure.mu.Lock()
		was := r.measure.peak[k.node.ID]
		r.measure.peak[k.node.ID] = footprint{rss: max(was.rss, p.rss), files: max(was.files, p.files), disk: max(was.disk, p.disk)}
		r.measure.mu.Unlock()
	}
}

// rest compares all replicas while there are no writes, and looks for leaks. The gate is held.
func (r *rig) rest(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, restTimeout)
	defer cancel()
	list, err := r.cluster.Settled(ctx)
	if err != nil {
		r.faults.add("replicas do not settle: %v", err)
		return
	}
	r.digests.compare(list)
	r.measure.rested()
	for _, k := range r.keepers {
		var now footprint
		err := proctest.Until(ctx, func() (err error) {
			if now, err = footprintOf(k.pid(), k.node.DataDir); err != nil {
				return err
			}
			// Every group, also the system group, may keep its connections to and from all other
			// nodes.
			spare := spareFiles + 2*pooled*(len(r.groups)+1)*(len(r.keepers)-1)
			if first, ok := r.measure.first(k.node.ID); ok {
				if err := now.grown(first, spare); err != nil {
					return err
				}
			}
			return leftovers(k.node.DataDir)
		})
		if err != nil {
			r.faults.add("%s at rest: %v", k.node.ID, err)
		}
		r.measure.atRest(k.node.ID, now)
	}
}
