package main

import (
	"bytes"
	"os"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// tracksOrphans reports whether all descendants can be found. On Linux, orphans are reparented to the nearest
// subreaper.
const tracksOrphans = true

// adoptOrphans makes this process a subreaper.
func adoptOrphans() { unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) }

// dieWithParent makes the kernel kill the command when its parent dies.
func dieWithParent(attr *syscall.SysProcAttr) { attr.Pdeathsig = syscall.SIGKILL }

// rename sets the process name shown by ps and matched by killall.
func rename(name string) { os.WriteFile("/proc/self/comm", []byte(name), 0) }

// killOrphans kills all descendants and reports whether there were any.
func killOrphans() bool { return signalDescendants(syscall.SIGKILL, 0) }

// signalDescendants signals this process's descendants in a process group, or all of them if group is 0. It
// reports whether any was alive.
func signalDescendants(s syscall.Signal, group int) (sent bool) {
	type process struct {
		pid, group int
		zombie     bool
	}
	children := map[int][]process{}
	entries, _ := os.ReadDir("/proc")
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		// The format of stat is PID (NAME) STATE PARENT GROUP ...; NAME may have spaces and parentheses.
		stat, _ := os.ReadFile("/proc/" + e.Name() + "/stat")
		fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
		if len(fields) < 3 {
			continue // the process has exited
		}
		parent, _ := strconv.Atoi(string(fields[1]))
		in, _ := strconv.Atoi(string(fields[2]))
		children[parent] = append(children[parent], process{pid: pid, group: in, zombie: fields[0][0] == 'Z'})
	}

	for next := children[os.Getpid()]; len(next) > 0; next = next[1:] {
		p := next[0]
		next = append(next, children[p.pid]...)
		if group == 0 || group == p.group {
			err := syscall.Kill(p.pid, s)
			if err == nil && !p.zombie {
				sent = true
			}
		}
	}
	return sent
}
