//go:build unix

package supervisor

import (
	"fmt"
	"os/signal"
	"strings"
	"syscall"

	"phonond/cluster/shared/cli"
)

// descendant is a process that this one has started, directly or not.
type descendant struct {
	pid, parent, group, session int
	zombie                      bool
}

// survivors tracks which of a command's processes keep the lock after the command has exited: those that existed when
// it was signaled, and their descendants. What the command itself starts after a signal is an ordinary background
// process.
type survivors struct {
	child   *child
	awaited map[int]bool // by pid, whether a known process keeps the lock
	waiting bool         // the last call of find returned a process
}

// processes returns the command's live processes, parents first, except daemons. Where they cannot be listed, their
// group stands for them, with the negative pid that kill(2) takes.
func (s *survivors) processes() []descendant {
	switch c := s.child; {
	case tracksOrphans:
		return sessionDescendants()
	case !c.shared && syscall.Kill(-c.group, 0) == nil:
		return []descendant{{pid: -c.group}}
	}
	return nil
}

// awaitAll makes all present processes keep the lock.
func (s *survivors) awaitAll() {
	s.awaited = map[int]bool{}
	for _, p := range s.processes() {
		s.awaited[p.pid] = true
	}
}

// find returns the pids that keep the lock, and whether there are other processes. The command must have exited.
func (s *survivors) find() (pids []int, others bool) {
	found, pids := s.scan()
	if s.waiting && len(pids) == 0 { // a scan is not atomic: it misses both if a survivor forks and exits meanwhile
		found, pids = s.scan()
	}
	s.awaited, s.waiting = found, len(pids) > 0
	return pids, len(found) > len(pids)
}

// scan returns whether each process keeps the lock, and the pids of those that do.
func (s *survivors) scan() (found map[int]bool, pids []int) {
	found = map[int]bool{}
	for _, p := range s.processes() {
		awaited, known := s.awaited[p.pid]
		if !known {
			awaited, known = found[p.parent]
		}
		if !known { // an orphan, whose parent may have been a survivor
			awaited = s.waiting
		}
		found[p.pid] = awaited
		if awaited {
			pids = append(pids, p.pid)
		}
	}
	return found, pids
}

// terminate sends SIGTERM to the processes that keep the lock.
func (s *survivors) terminate() {
	pids, _ := s.find()
	for _, pid := range pids {
		syscall.Kill(pid, syscall.SIGTERM)
	}
}

// warnOfSurvivors says which processes keep the lock.
func (j *Job) warnOfSurvivors(pids []int) {
	signal.Ignore(syscall.SIGTTOU) // the supervisor is in the background
	fmt.Fprintf(j.Warnings,
		"phononctl: the command has ended, but %s stays locked until its processes exit; to end the wait, kill %s\n",
		cli.Sanitize(j.Key), strings.Trim(fmt.Sprint(pids), "[]"))
}
