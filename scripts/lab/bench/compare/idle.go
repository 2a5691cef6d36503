//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"phonond/scripts/harness/proctest"
)

// idleCommand is the subcommand with which this binary measures an idle cluster. It runs in a network namespace
// of its own, whose loopback interface therefore carries only that cluster's packets. Its arguments are the
// phonond binary, a directory and settings. It prints packets per second, and a node's share of a CPU.
const idleCommand = "idle-cluster"

const (
	idleSettle = 5 * time.Second
	idleWindow = 10 * time.Second // long enough to include the slower timers
)

var idleRegions = []proctest.Region{{Name: home, Nodes: 3}, {Name: away, Nodes: 3}, {Name: third, Nodes: 3}}

// compareIdle prints the traffic of nine idle nodes, relative to the first build of -beside. All builds run at
// the same time. The nodes have no Sentinel port, which would add polls between them.
func (s *servers) compareIdle(ctx context.Context, o options) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	builds := o.builds()
	packets, cpu := make([]float64, len(builds)), make([]float64, len(builds))
	if err := proctest.Parallel(len(builds), func(i int) error {
		program, err1 := absolute(builds[i].program)
		dir, err2 := os.MkdirTemp(s.dir, idling+"-")
		if err := errors.Join(err1, err2); err != nil {
			return err
		}
		cmd := exec.CommandContext(ctx, "unshare", "--user", "--map-root-user", "--net", self, idleCommand, program, dir, builds[i].config)
		cmd.Stderr = os.Stderr
		out, err := cmd.Output()
		if err != nil {
			return fmt.Errorf("%s, in a network namespace: %w", builds[i].name, err)
		}
		_, err = fmt.Sscan(string(out), &packets[i], &cpu[i])
		return err
	}); err != nil {
		return err
	}
	ratios := s.report.target("idle packets, nine nodes, to the first build of `-beside`", 0.5, 0.25)
	fmt.Println("| nine idle nodes in three regions | packets/s | % of a CPU per node |\n|---|--:|--:|")
	for i, b := range builds {
		if len(builds) > 1 {
			ratios[b.name] = packets[i] / packets[1]
		}
		fmt.Printf("| %s | %.0f | %.2f |\n", b.name, packets[i], 100*cpu[i])
	}
	fmt.Println()
	return nil
}

func runIdle(ctx context.Context, args []string) error {
	if err := loopbackUp(); err != nil {
		return fmt.Errorf("bring up the loopback interface: %w", err)
	}
	starting, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	c, err := proctest.Start(starting, proctest.Options{Program: args[0], Dir: args[1], Regions: idleRegions, Config: args[2] + "\n"})
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.Nodes()[0].AwaitLatestFeatures(starting); err != nil {
		return err
	}
	proctest.Sleep(ctx, idleSettle)
	pids := (&testCluster{cluster: c}).pids()
	before, err1 := loopbackPackets()
	m, err2 := startMeter(pids)
	proctest.Sleep(ctx, idleWindow)
	after, err3 := loopbackPackets()
	r, err4 := m.result(after-before, nil)
	if err := errors.Join(err1, err2, err3, err4, ctx.Err()); err != nil {
		return err
	}
	fmt.Println(r.perSecond, r.cpus()/float64(len(pids)))
	return nil
}

func loopbackUp() error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	req, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	req.SetUint16(unix.IFF_UP)
	return unix.IoctlIfreq(fd, unix.SIOCSIFFLAGS, req)
}

// loopbackPackets returns how many packets the loopback interface of this network namespace has carried.
func loopbackPackets() (int, error) {
	table, err := os.ReadFile("/proc/self/net/dev")
	if err != nil {
		return 0, err
	}
	_, text, _ := strings.Cut(string(table), " lo:")
	fields := strings.Fields(text) // bytes, packets, ...
	if len(fields) < 2 {
		return 0, errors.New("/proc/self/net/dev does not list the loopback interface")
	}
	return strconv.Atoi(fields[1])
}
