//go:build unix

package raftshim

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"phonond/cluster/internal/group/storage"
)

// The process is suspended in the middle of a write, as in a VM migration. That time must not count as a hung
// disk.
func TestProcessSuspensionIsNotMistakenForHungDisk(t *testing.T) {
	t.Parallel()
	const limit, stopped = 2 * time.Second, "PHONOND_TEST_STOPPED"
	if os.Getenv(stopped) != "" { // this branch runs in the child process, which the parent suspends
		w := newGuardedStore(storage.Memory(), limit, nil, func(err error) {
			fmt.Println(err)
			os.Exit(1)
		})
		err := w.timed("a write", func() error {
			time.AfterFunc(limit, func() { fmt.Println("awake") }) // fires after the hung-disk timer
			fmt.Println("begun")
			_, err := os.Stdin.Read(make([]byte, 1))
			return err
		})
		fmt.Println("ended", err)
		os.Exit(0)
	}
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), stopped+"=1")
	in, err := child.StdinPipe()
	must(t, err)
	out, err := child.StdoutPipe()
	must(t, err)
	must(t, child.Start())
	says := bufio.NewScanner(out)
	expect := func(want string) {
		t.Helper()
		says.Scan()
		if says.Text() != want {
			t.Errorf("child process printed %q, want %q", says.Text(), want)
		}
	}
	expect("begun")
	must(t, child.Process.Signal(syscall.SIGSTOP))
	time.Sleep(limit + limit/10) // keep the child suspended beyond the write timeout; it cannot signal anything meanwhile
	must(t, child.Process.Signal(syscall.SIGCONT))
	expect("awake")
	if _, err := in.Write([]byte("x")); err != nil {
		t.Error(err)
	}
	expect("ended <nil>")
	if err := child.Wait(); err != nil {
		t.Error(err)
	}
}
