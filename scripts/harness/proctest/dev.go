package proctest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
)

// Dev is a single-process cluster run by "phonond dev".
type Dev struct {
	*Process
	port int // client port of the first node
}

// Addr returns the client address of the node with the given index.
func (d *Dev) Addr(at int) string { return loopback(d.port + at) }

// StartDev runs "phonond dev", and waits until it is ready. Its log goes to a file in dir.
func StartDev(ctx context.Context, program, dir string, flags ...string) (*Dev, error) {
	port, claim, err := ReserveDevPorts()
	if err != nil {
		return nil, err
	}
	defer claim.Close() // a cluster that is ready holds its ports
	log, err := os.Create(filepath.Join(dir, fmt.Sprint("dev-", port, ".log")))
	if err != nil {
		return nil, err
	}
	defer log.Close() // the child process has its own copy of the descriptor
	cmd := exec.Command(program, append([]string{"dev", "--port", strconv.Itoa(port)}, flags...)...)
	ready := &readyWatch{seen: make(chan struct{})}
	cmd.Stdout = ready
	cmd.Stderr = log
	p, err := StartProcess(cmd)
	if err != nil {
		return nil, err
	}
	select {
	case <-ready.seen:
		return &Dev{Process: p, port: port}, nil
	case <-p.Done():
		text, _ := os.ReadFile(log.Name())
		return nil, fmt.Errorf("phonond dev exited:\n%s", text)
	case <-ctx.Done():
		return nil, fmt.Errorf("phonond dev is not ready: %w", errors.Join(ctx.Err(), p.Kill()))
	}
}

// Stop terminates the cluster gracefully, so that it removes its data, and waits for it to exit.
func (d *Dev) Stop() {
	d.Terminate()
	<-d.Done()
}
