//go:build unix

// Package alerts injects the failures that the rules in docs/monitoring/alerts.yaml describe into a cluster of
// real processes, and checks that a real Prometheus fires exactly the expected alerts, and that a real Alertmanager
// sends one page for one cause. "make alerts" runs it.
package alerts

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"phonond/cluster/identity"
	"phonond/cluster/shared/pki"
	"phonond/scripts/harness/proctest"
)

const (
	// fireTimeout is how long an alert may take to fire, with the rules' delays above 15 s removed.
	fireTimeout = time.Minute
	// diskSize is the size of each node's disk.
	diskSize = 64 << 20
	// maxClients is the nodes' client limit, which one step exceeds.
	maxClients = 50
	// ruleTests covers the alerts for faults that the cluster below is too small for, and for several clusters.
	ruleTests = "scripts/lab/e2e/alerts/testdata/*.yaml"
)

// Run runs the subcommand "alerts" with the given command-line arguments.
func Run(ctx context.Context, args []string) (err error) {
	fs := flag.NewFlagSet("alerts", flag.ContinueOnError)
	onlyPages := fs.Bool("pages", false, "only check what Alertmanager sends")
	if err := fs.Parse(args); err != nil {
		return err
	}
	if out, err := exec.CommandContext(ctx, "sh", "-c", "promtool test rules "+ruleTests).CombinedOutput(); err != nil {
		return fmt.Errorf("promtool: %w\n%s", err, out)
	}
	if os.Geteuid() != 0 {
		again := proctest.AsRoot(ctx, os.Args[1:]...)
		again.Stdout = os.Stdout
		again.Stderr = os.Stderr
		return again.Run()
	}
	dir, err := os.MkdirTemp("", "phalerts-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	program, err := proctest.Build(ctx, dir)
	if err != nil {
		return err
	}
	if err := checkPages(ctx, program); err != nil || *onlyPages {
		return err
	}
	valid := pki.For(24 * time.Hour) // validity short enough to trigger the certificate expiry alert
	ca, _, err := pki.Open(filepath.Join(dir, "ca"), "alerts", valid)
	if err != nil {
		return err
	}
	disks := map[string]*proctest.Disk{}
	defer func() {
		for _, d := range disks {
			err = errors.Join(err, d.Close())
		}
	}()
	o := proctest.Options{
		Program: program,
		Regions: []proctest.Region{{Name: "east", Nodes: 3}},
		Flags:   []string{fmt.Sprint("--resp-max-clients=", maxClients)},
		Host: func(id, region string) (h proctest.Host, err error) {
			path := filepath.Join(dir, id)
			disk, err := proctest.NewDisk(path+".disk", diskSize)
			if err != nil {
				return h, err
			}
			disks[id], h.DataDir = disk, disk.DataDir()
			h.Flags = []string{
				"--cluster-tls-cert=" + path + ".crt", "--cluster-tls-key=" + path + ".key",
				"--cluster-tls-ca=" + filepath.Join(dir, "ca.crt"), "--wall-file=" + wallFile(dir, id),
			}
			return h, ca.Node(path, identity.Node{ClusterName: "proctest", Region: region, Node: id}, valid)
		},
	}
	return proctest.With(ctx, o, func(c *proctest.Cluster) error { return watch(ctx, c, dir, disks) })
}

// wallFile returns the file that holds the offset of a node's wall clock.
func wallFile(dir, id string) string { return filepath.Join(dir, id+".wall") }

// step injects or heals a fault, and lists the alerts that must start and stop firing.
type step struct {
	what     string
	do       func() error
	want     []string
	resolves []string
}

func watch(ctx context.Context, c *proctest.Cluster, dir string, disks map[string]*proctest.Disk) error {
	p, err := proctest.StartPrometheus(c, dir, true)
	if err != nil {
		return err
	}
	defer p.Kill()
	nodes := c.Nodes()
	kill := func(n *proctest.Node) func() error { return func() error { return c.Kill(n) } }
	setClock := func(ahead string) func() error {
		return func() error { return os.WriteFile(wallFile(dir, nodes[0].ID), []byte(ahead), 0o600) }
	}
	limitMemory := func(limit string) func() error {
		return func() (errs error) {
			for _, n := range nodes {
				_, err := n.Call("CONFIG", "SET", "maxmemory", limit)
				errs = errors.Join(errs, err)
			}
			return errs
		}
	}
	memoryAlerts := []string{"PhonondGroupNotWritable", "PhonondMemoryAlmostFull", "PhonondMemoryFull"}
	record := &unstoredRecord{node: nodes[0]}
	var fire []string
	for _, s := range []step{
		{
			what: "certificates expire soon, and there is no backup",
			do:   func() error { return nil },
			want: []string{"PhonondBackupOld", "PhonondCertificateEnds"},
		},
		{
			what: "a record is merged, and no worker stores it",
			do:   record.merge,
			want: []string{"PhonondCompletionLate", "PhonondRecordOld"},
		},
		{
			what: "a worker fails to store it",
			do:   record.fail("2"),
			want: []string{"PhonondRecordsFailing"},
		},
		{
			what:     "the worker gives up",
			do:       record.fail("1"),
			want:     []string{"PhonondDeadLetters"},
			resolves: []string{"PhonondCompletionLate", "PhonondRecordOld", "PhonondRecordsFailing"},
		},
		{
			what:     "the dead letter is dropped",
			do:       record.drop,
			resolves: []string{"PhonondDeadLetters"},
		},
		{
			what: "the memory of all nodes is full",
			do:   limitMemory("1mb"),
			want: memoryAlerts,
		},
		{
			what:     "the limit is lifted",
			do:       limitMemory("0"),
			resolves: memoryAlerts,
		},
		{
			what: "the clock of a node is an hour ahead",
			do:   setClock("1h"),
			want: []string{"PhonondClockWrong"},
		},
		{
			what:     "the clock is corrected",
			do:       setClock("0s"),
			resolves: []string{"PhonondClockWrong"},
		},
		{
			what: "the disk of a node is full",
			do:   disks[nodes[1].ID].Fill,
			want: []string{"PhonondDiskLow", "PhonondGoalNotMet", "PhonondGroupWithoutSpare", "PhonondNodeNotReady"},
		},
		{
			what:     "another node is killed",
			do:       kill(nodes[2]),
			want:     []string{"PhonondGroupNotWritable", "PhonondNodeDown"},
			resolves: []string{"PhonondGroupWithoutSpare"},
		},
		{
			what: "disk space is freed, and the node restarts",
			do: func() error {
				return errors.Join(disks[nodes[1].ID].Free(), nodes[2].Start())
			},
			resolves: []string{"PhonondDiskLow", "PhonondGoalNotMet", "PhonondGroupNotWritable", "PhonondNodeDown", "PhonondNodeNotReady"},
		},
		{
			what: "too many clients",
			do: func() error {
				return exceedClientLimit(nodes[0].RESP)
			},
			want: []string{"PhonondClientsRefused"},
		},
		{
			what: "the disk of a node is slow",
			do:   func() error { return slowDisk(nodes[2], nodes[0]) },
			want: []string{"PhonondGroupWithoutSpare", "PhonondNodeNotReady", "PhonondSlowDisk"},
		},
		{
			what:     "that node is killed",
			do:       kill(nodes[2]),
			want:     []string{"PhonondGoalNotMet", "PhonondNodeDown"},
			resolves: []string{"PhonondNodeNotReady", "PhonondSlowDisk"},
		},
		{
			what:     "a second node is killed",
			do:       kill(nodes[1]),
			want:     []string{"PhonondGroupWithoutLeader", "PhonondNodeNotServing"},
			resolves: []string{"PhonondGoalNotMet", "PhonondGroupWithoutSpare"},
		},
	} {
		began := time.Now()
		if err := s.do(); err != nil {
			return err
		}
		fire = slices.DeleteFunc(append(fire, s.want...), func(name string) bool {
			return slices.Contains(s.resolves, name)
		})
		slices.Sort(fire)
		if err := await(ctx, p, fire); err != nil {
			return fmt.Errorf("%s: %w", s.what, err)
		}
		fmt.Printf("%-70s %4.1f s  %s\n", s.what, time.Since(began).Seconds(), strings.Join(s.want, ", "))
	}
	return nil
}

// slowDisk delays every fsync of node n until it exits. Meanwhile a client writes through the other node,
// slowly enough for n to keep up.
func slowDisk(n, via *proctest.Node) error {
	c, err := via.Dial()
	if err != nil {
		return err
	}
	if _, err := proctest.StartProcess(exec.Command("strace", "-f", "-qq", "-o", os.DevNull, "-p", strconv.Itoa(n.Pid()),
		"-e", "trace=fsync,fdatasync", "-e", "inject=fsync,fdatasync:delay_enter=500ms")); err != nil {
		return err
	}
	go func() {
		defer c.Close()
		for err == nil && n.Running() {
			_, err = c.Do("FLUSHDB")
			time.Sleep(20 * time.Millisecond)
		}
	}()
	return nil
}

// exceedClientLimit opens connections until the node rejects one.
func exceedClientLimit(addr string) error {
	for range maxClients + 10 {
		c, err := proctest.Dial(addr)
		if err != nil {
			return err
		}
		defer c.Close()
		if v, err := c.Do("PING"); err != nil || v.IsError() {
			return nil
		}
	}
	return errors.New("the node accepts more clients than it should")
}

// await waits until exactly these alerts fire.
func await(ctx context.Context, p *proctest.Prometheus, want []string) error {
	return proctest.Within(ctx, fireTimeout, func() error {
		got, err := p.Firing(ctx)
		if err == nil && !slices.Equal(got, want) {
			err = fmt.Errorf("firing alerts: %v, want %v", got, want)
		}
		return err
	})
}
