package supervisor

import (
	"bytes"
	"os"
	"slices"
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
	for _, p := range descendants() {
		if group == 0 || group == p.group {
			err := syscall.Kill(p.pid, s)
			if err == nil && !p.zombie {
				sent = true
			}
		}
	}
	return sent
}

// sessionDescendants returns the live descendants, parents first, except daemons, which have a session of their own.
func sessionDescendants() []descendant {
	own, _ := unix.Getsid(0)
	return slices.DeleteFunc(descendants(), func(p descendant) bool { return p.session != own || p.zombie })
}

// descendants returns the descendants of this process, parents first.
func descendants() []descendant {
	children := map[int][]descendant{}
	entries, _ := os.ReadDir("/proc")
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		// The format of stat is PID (NAME) STATE PARENT GROUP SESSION ...; NAME may have spaces and parentheses.
		stat, _ := os.ReadFile("/proc/" + e.Name() + "/stat")
		fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
		if len(fields) < 4 {
			continue // the process has exited
		}
		p := descendant{pid: pid, zombie: fields[0][0] == 'Z'}
		p.parent, _ = strconv.Atoi(string(fields[1]))
		p.group, _ = strconv.Atoi(string(fields[2]))
		p.session, _ = strconv.Atoi(string(fields[3]))
		children[p.parent] = append(children[p.parent], p)
	}

	all := children[os.Getpid()]
	for i := 0; i < len(all); i++ {
		all = append(all, children[all[i].pid]...)
	}
	return all
}
