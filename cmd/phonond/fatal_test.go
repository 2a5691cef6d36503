package main

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"phonond/cmd/internal/logqueue"
)

// These environment variables make the test binary call die with a data directory, closeSockets or main, instead
// of running tests.
const (
	dieEnv          = "PHONOND_TEST_DIE_IN"
	closeSocketsEnv = "PHONOND_TEST_HANG_UP"
	mainEnv         = "TEST_RUN_PHONOND" // phonond would take a name with its prefix for a setting
)

func TestMain(m *testing.M) {
	if dir := os.Getenv(dieEnv); dir != "" {
		queue := logqueue.New(os.Stderr)
		die(slog.New(slog.NewTextHandler(queue, nil)), queue, dir, errors.New("the disk does not answer"))
	}
	if os.Getenv(closeSocketsEnv) != "" {
		if err := checkCloseSockets(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		fmt.Println("said after all")
		os.Exit(0)
	}
	if os.Getenv(mainEnv) != "" {
		main()
	}
	os.Exit(m.Run())
}

func child(env, value string) *exec.Cmd {
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), env+"="+value)
	return cmd
}

func TestFatalErrorIsLoggedAndWrittenToFile(t *testing.T) {
	dir := t.TempDir()
	cmd := child(dieEnv, dir)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	if err := cmd.Run(); cmd.ProcessState.ExitCode() != 1 {
		t.Errorf("process exited with %v, want exit code 1", err)
	}
	kept, err := os.ReadFile(filepath.Join(dir, "fatal.txt"))
	for _, text := range []string{string(kept), stderr.String()} {
		if !strings.Contains(text, "the disk does not answer") {
			t.Errorf("the reason is not in %q (%v)", text, err)
		}
	}
}

// The process must exit even if writing to fatal.txt or to the log blocks.
func TestFatalErrorExitsDespiteBlockedWrites(t *testing.T) {
	for name, hang := range map[string]func(t *testing.T, dir string, cmd *exec.Cmd){
		"data directory": func(t *testing.T, dir string, cmd *exec.Cmd) {
			// Opening a FIFO for writing blocks until it has a reader.
			if err := syscall.Mkfifo(filepath.Join(dir, "fatal.txt"), 0o600); err != nil {
				t.Fatal(err)
			}
		},
		"log": func(t *testing.T, dir string, cmd *exec.Cmd) {
			r, w, err := os.Pipe()
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { r.Close(); w.Close() })
			w.SetWriteDeadline(time.Now().Add(100 * time.Millisecond))
			for block := make([]byte, 4<<10); err == nil; { // write until the pipe is full
				_, err = w.Write(block)
			}
			cmd.Stderr = w
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			cmd := child(dieEnv, dir)
			hang(t, dir, cmd)
			ended := make(chan error, 1)
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			go func() { ended <- cmd.Wait() }()
			select {
			case <-ended:
				if code := cmd.ProcessState.ExitCode(); code != 1 {
					t.Errorf("exit code = %d, want 1", code)
				}
			case <-time.After(time.Minute):
				cmd.Process.Kill()
				t.Errorf("process did not exit: %v", <-ended)
			}
		})
	}
}

// The log may be a socket too, so closeSockets must spare the standard streams.
func TestCloseSocketsClosesConnectionsButNotStdout(t *testing.T) {
	out, err := child(closeSocketsEnv, "yes").CombinedOutput()
	if err != nil || string(out) != "said after all\n" {
		t.Errorf("%v\n%s", err, out)
	}
}

// checkCloseSockets calls closeSockets and returns an error if a connection or listener still works.
func checkCloseSockets() error {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	client, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		return err
	}
	closeSockets()
	client.SetReadDeadline(time.Now().Add(time.Minute))
	if _, err := client.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		return fmt.Errorf("connection is still open: %v", err)
	}
	if _, err := net.Dial("tcp", ln.Addr().String()); err == nil {
		return errors.New("listener still accepts connections")
	}
	return nil
}
