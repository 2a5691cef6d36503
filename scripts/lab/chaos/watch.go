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

// followDigests polls the nodes in turn for the digests of all replicas, except during a recovery.
func (r *rig) followDigests(ctx context.Context) {
	tick := time.NewTicker(watchEvery)
	defer tick.Stop()
	for n := 0; ; n++ {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		k, split := r.keepers[n%len(r.keepers)], r.splits.Load()
		if list, err := k.node.Replicas(); err == nil && split%2 == 0 && split == r.splits.Load() {
			r.compareDigests(list)
		}
	}
}

func (r *rig) compareDigests(list []proctest.Replica) {
	for _, replica := range list {
		r.safety.Digest(replica.Group, replica.Node, uint64(replica.Index), replica.Digest)
	}
}

// leads reads the logs of the nodes while they grow. They name every leader with its term; two
// nodes must not lead in the same term. Messages about defects are violations, too.
type leads struct {
	r    *rig
	mu   sync.Mutex
	read map[string]*tail
}

// how much of the log was read
type tail struct {
	at   int64
	rest []byte // an incomplete line at the end
}

// defects are texts that no log may have. "goroutine " is in every stack trace.
var defects = []string{"DATA RACE", "panic", "goroutine ", "which is a defect", "differs from the leader"}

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
			l.r.faults.Add("the log of %s: %v", k.node.ID, err)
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
			l.r.faults.Add("%s says: %.500s", node, line)
			break
		}
	}
	var m struct {
		Msg, Group string
		Term       uint64
	}
	// During a recovery, the partitioned region may have its own leader in the same term.
	if json.Unmarshal(line, &m) == nil && m.Msg == "leading" && l.r.splits.Load()%2 == 0 {
		l.r.safety.Leader(m.Group, node, m.Term)
	}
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
			r.faults.Add("%s has %d MiB of memory", k.node.ID, p.rss>>20)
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
	list, err := r.cluster.AwaitConvergence(ctx)
	if err != nil {
		r.faults.Add("replicas do not settle: %v", err)
		return
	}
	r.compareDigests(list)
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
			r.faults.Add("%s at rest: %v", k.node.ID, err)
		}
		r.measure.atRest(k.node.ID, now)
	}
}
