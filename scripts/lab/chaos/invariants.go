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

// watchInterval is the polling interval of the invariant checks.
const watchInterval = time.Second

// followDigests polls the nodes in turn for the digests of all replicas, except during a recovery.
func (r *harness) followDigests(ctx context.Context) {
	tick := time.NewTicker(watchInterval)
	defer tick.Stop()
	for n := 0; ; n++ {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		k, split := r.supervisors[n%len(r.supervisors)], r.splits.Load()
		if list, err := k.node.Replicas(); err == nil && split%2 == 0 && split == r.splits.Load() {
			r.compareDigests(list)
		}
	}
}

func (r *harness) compareDigests(list []proctest.Replica) {
	for _, replica := range list {
		r.safety.Digest(replica.Group, replica.Node, uint64(replica.Index), replica.Digest)
	}
}

// logWatcher tails the nodes' logs. It passes each logged leader and term to the Raft safety checker, and
// reports lines that indicate a bug.
type logWatcher struct {
	r    *harness
	mu   sync.Mutex
	read map[string]*tail
}

// tail is the read position in one log.
type tail struct {
	at   int64
	rest []byte // the incomplete last line read so far
}

// bugMarkers are texts that must not appear in any log. Every stack trace contains "goroutine ".
var (
	bugMarkers        = append([]string{"DATA RACE", "panic", "goroutine "}, productBugMarkers...)
	productBugMarkers = []string{"a bug in phonond", "differs from the leader"}
)

// elected is the log message of a new leader.
const elected = "leading"

func (l *logWatcher) follow(ctx context.Context) {
	tick := time.NewTicker(watchInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		l.poll()
	}
}

// poll reads the new lines of all logs.
func (l *logWatcher) poll() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, k := range l.r.supervisors {
		if err := l.readOn(k.node); err != nil {
			l.r.violations.Add("read the log of %s: %v", k.node.ID, err)
		}
	}
}

func (l *logWatcher) readOn(n *proctest.Node) error {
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

func (l *logWatcher) line(node string, line []byte) {
	for _, text := range bugMarkers {
		if bytes.Contains(line, []byte(text)) {
			l.r.violations.Add("%s logged a bug: %.500s", node, line)
			break
		}
	}
	var m struct {
		Msg, Group string
		Term       uint64
	}
	// During a recovery, the partitioned region may have its own leader in the same term.
	if json.Unmarshal(line, &m) == nil && m.Msg == elected && l.r.splits.Load()%2 == 0 {
		l.r.safety.Leader(m.Group, node, m.Term)
	}
}

// The resource limits of a node.
const (
	maxRSS     = 768 << 20 // limit on resident memory in bytes, at any time; ten times what a node of this size needs
	spareFiles = 24        // file descriptors allowed above the count at the first idle check; connections may still be closing
	// spareDisk is the disk bytes allowed above the usage at the first idle check: twice the most observed (a few
	// thousand log entries, two snapshots, the reserve).
	spareDisk    = 256 << 20
	pooled       = 2 // idle connections that raft keeps to each replica
	maxSnapshots = 2 // snapshots allowed per group
	idleTimeout  = 20 * time.Second
)

// footprint is the resource usage of a process.
type footprint struct {
	rss   int64 // resident memory in bytes
	files int   // open file descriptors
	disk  int64 // the size of the node's data directory, in bytes
}

// checkGrowth returns an error if descriptors or disk use have grown too much since the first sample.
func (p footprint) checkGrowth(first footprint, files int) error {
	if p.files > first.files+files {
		return fmt.Errorf("descriptor leak: %d open, up from %d", p.files, first.files)
	}
	if p.disk > first.disk+spareDisk {
		return fmt.Errorf("disk leak: %d MiB in the data directory, up from %d", p.disk>>20, first.disk>>20)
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

// statBlock is the unit of stat's block count, regardless of the file system's block size.
const statBlock = 512

// diskUse returns the bytes allocated to the files under dir. Only the written part of a sparse log file
// counts. Files that vanish during the walk are ignored.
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

// checkNoLeftoverFiles returns an error if the data directory of an idle node has temporary files or too many snapshots.
func checkNoLeftoverFiles(dir string) error {
	snapshots := map[string]int{}
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case strings.HasSuffix(path, ".tmp"), strings.HasSuffix(path, ".new"):
			return fmt.Errorf("leftover temporary file %s", path)
		case e.IsDir() && filepath.Base(filepath.Dir(path)) == "snapshots":
			snapshots[filepath.Dir(path)]++
		}
		return nil
	})
	for dir, n := range snapshots {
		if n > maxSnapshots && err == nil {
			err = fmt.Errorf("%s has %d snapshots, want at most %d", dir, n, maxSnapshots)
		}
	}
	return err
}

// recordPeakUsage records the peak resource usage of all running processes, and checks their memory.
func (r *harness) recordPeakUsage() {
	for _, k := range r.supervisors {
		pid := k.pid()
		if pid == 0 {
			continue
		}
		p, err := footprintOf(pid, k.node.DataDir)
		if err != nil {
			continue // the process has exited
		}
		if p.rss > maxRSS {
			r.violations.Add("%s exceeds the memory limit: RSS %d MiB", k.node.ID, p.rss>>20)
		}
		r.stats.mu.Lock()
		was := r.stats.peak[k.node.ID]
		r.stats.peak[k.node.ID] = footprint{
			rss:   max(was.rss, p.rss),
			files: max(was.files, p.files),
			disk:  max(was.disk, p.disk),
		}
		r.stats.mu.Unlock()
	}
}

// checkIdle compares all replicas and checks for leaks. The caller must have paused the clients.
func (r *harness) checkIdle(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, idleTimeout)
	defer cancel()
	list, err := r.cluster.AwaitConvergence(ctx)
	if err != nil {
		r.violations.Add("replicas did not converge: %v", err)
		return
	}
	r.compareDigests(list)
	r.stats.idleChecked()
	for _, k := range r.supervisors {
		var now footprint
		err := proctest.Until(ctx, func() (err error) {
			if now, err = footprintOf(k.pid(), k.node.DataDir); err != nil {
				return err
			}
			// Every group, including the system group, may keep connections to and from all other nodes.
			spare := spareFiles + 2*pooled*(len(r.groups)+1)*(len(r.supervisors)-1)
			if first, ok := r.stats.first(k.node.ID); ok {
				if err := now.checkGrowth(first, spare); err != nil {
					return err
				}
			}
			return checkNoLeftoverFiles(k.node.DataDir)
		})
		if err != nil {
			r.violations.Add("idle check of %s: %v", k.node.ID, err)
		}
		r.stats.recordIdle(k.node.ID, now)
	}
}
