package main

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"phonond/client/clienttest"
)

// terminal is a terminal with an interactive shell.
type terminal struct {
	r    *lockHarness
	keys *os.File
	mu   sync.Mutex
	text strings.Builder // all output of the terminal so far
	read int             // length of the output that has already been matched
}

// newTerminal opens both sides of a new terminal.
func newTerminal(t *testing.T) (keys, screen *os.File) {
	t.Helper()
	keys, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	mustSucceed(t, err)
	number, err := unix.IoctlGetInt(int(keys.Fd()), unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(int(keys.Fd()), unix.TIOCSPTLCK, 0)
	}
	mustSucceed(t, err)
	screen, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|unix.O_NOCTTY, 0)
	mustSucceed(t, err)
	return keys, screen
}

// openTerminal starts a shell on a new pseudo-terminal, with $P set to the path of phononctl.
func (r *lockHarness) openTerminal() *terminal {
	t := r.t
	t.Helper()
	keys, screen := newTerminal(t)
	shell := exec.Command("/bin/sh", "-i")
	shell.Env = append(os.Environ(), "PS1=ready> ", "ENV=", "P="+r.program, "PHONONCTL_ADDR="+r.addr)
	shell.Dir, shell.Stdin, shell.Stdout, shell.Stderr = r.dir, screen, screen, screen
	shell.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	mustSucceed(t, shell.Start())
	screen.Close()
	term := &terminal{r: r, keys: keys}
	over := make(chan struct{})
	go func() {
		defer close(over)
		for b := make([]byte, 4096); ; {
			n, err := keys.Read(b)
			if err != nil { // the last process has closed the terminal
				return
			}
			term.mu.Lock()
			term.text.Write(b[:n])
			term.mu.Unlock()
		}
	}()
	t.Cleanup(func() {
		shell.Process.Kill()
		shell.Wait()
		<-over
		keys.Close()
		if t.Failed() {
			t.Logf("the terminal:\n%s", term.text.String())
		}
	})
	term.expect("ready> ")
	return term
}

func (t *terminal) send(keys string) { fmt.Fprint(t.keys, keys) }

// expect waits until a pattern matches the output after the last match, and returns the first group.
func (t *terminal) expect(pattern string) (group string) {
	t.r.t.Helper()
	re := regexp.MustCompile(pattern)
	t.r.until(pattern+" in the terminal", func() bool {
		t.mu.Lock()
		defer t.mu.Unlock()
		text := t.text.String()[t.read:]
		at := re.FindStringSubmatchIndex(text)
		if at == nil {
			return false
		}
		t.read += at[1]
		if len(at) > 2 {
			group = text[at[2]:at[3]]
		}
		return true
	})
	return group
}

func TestRiskyCommandsAskAtATerminalAndWarnInAScript(t *testing.T) {
	for args, command := range map[string]string{
		"records retry --all":   "REF.RETRY",
		"records retry views 7": "REF.RETRY",
		"mirror resync":         "PHONON.MIRROR RESYNC",
	} {
		dead := l{m{"resource", "views", "generation", 7, "state", "dead"}}
		node := fakeRecords(t, map[string]any{
			"REF.RECORDS":   dead,
			"REF.INSPECT":   dead,
			"REF.RETRY":     9,
			"PHONON.MIRROR": clienttest.Status("OK"),
		})
		sent := func() bool {
			return slices.ContainsFunc(node.Received(), func(c string) bool { return strings.HasPrefix(c, command) })
		}
		keys, screen := newTerminal(t)
		fmt.Fprintln(keys, "no")
		a := &app{stdin: screen, stdout: screen, stderr: screen}
		if code := a.execute(t.Context(), strings.Fields(args)); code != exitFailed || sent() {
			t.Errorf("%s, declined: exit code %d, and the node received %q", args, code, node.Received())
		}
		keys.Close()
		screen.Close()
		expect(t, "", args, exitOK, "A re")
		if !sent() {
			t.Errorf("%s in a script: the node received %q", args, node.Received())
		}
	}
}
