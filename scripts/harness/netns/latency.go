package netns

import (
	"errors"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"time"
)

// delayedRegion is the bridge for a remote region's hosts. A wirefilter process delays the packets between it
// and the hub's main bridge.
type delayedRegion struct {
	bridge    string
	processes []*exec.Cmd
	inputs    []io.Closer // the processes' standard inputs; closing them makes the processes exit
}

// BridgeOf returns the bridge for a host in the given region. The first region shares the main bridge with this
// process; every other region's bridge adds the given round-trip time.
func (l *Network) BridgeOf(region, dir string, distance time.Duration) (string, error) {
	if l.home == "" {
		l.home = region
	}
	if region == l.home || distance == 0 {
		return "br0", nil
	}
	if l.far[region] == nil {
		far, err := l.newDelayedRegion(len(l.far)+1, dir, distance/2)
		if err != nil {
			return "", fmt.Errorf("add latency to region %s: %w", region, err)
		}
		l.far[region] = far
	}
	return l.far[region].bridge, nil
}

func (l *Network) newDelayedRegion(number int, dir string, delay time.Duration) (*delayedRegion, error) {
	hub, n := l.namespace("hub"), strconv.Itoa(number)
	far := &delayedRegion{bridge: "br" + n}
	l.regions = append(l.regions, far)
	err := commands(
		"ip -n "+hub+" link add "+far.bridge+" type bridge",
		"ip -n "+hub+" link set "+far.bridge+" up",
		"ip netns exec "+hub+" ip tuntap add dev near"+n+" mode tap",
		"ip netns exec "+hub+" ip tuntap add dev far"+n+" mode tap",
		"ip -n "+hub+" link set near"+n+" master br0 up",
		"ip -n "+hub+" link set far"+n+" master "+far.bridge+" up",
	)
	if err != nil {
		return nil, err
	}
	socket := filepath.Join(dir, "vde"+n)
	if err := far.run(l.Enter("hub"), "vde_switch", "--hub", "--tap", "far"+n, "--sock", socket); err != nil {
		return nil, err
	}
	time.Sleep(500 * time.Millisecond) // wait until vde_switch listens
	return far, far.run(l.Enter("hub"), "wirefilter", "-v", socket+":tap://near"+n, "-d", strconv.FormatInt(delay.Milliseconds(), 10))
}

// run starts a process in a namespace.
func (f *delayedRegion) run(enter []string, args ...string) error {
	if _, err := exec.LookPath(args[0]); err != nil { // the prefix would start, and fail unnoticed
		return err
	}
	args = append(enter, args...)
	cmd := exec.Command(args[0], args[1:]...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // keep the terminal's SIGINT from reaching the child
	in, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err == nil {
		f.processes = append(f.processes, cmd)
		f.inputs = append(f.inputs, in)
	}
	return err
}

func (f *delayedRegion) close() error {
	var errs []error
	for i, cmd := range f.processes {
		errs = append(errs, cmd.Process.Kill())
		f.inputs[i].Close()
		_ = cmd.Wait() // the error only reports that the process was killed
	}
	return errors.Join(errs...)
}
