// Package regions_test switches off each region of a 2 + 2 cluster with the survival goal region, and recovers it as the
// manual says. Nodes and workers run in network namespaces, 60 ms apart. "make regions" runs it.
package regions_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9/logging"

	"phonond/scripts/harness/netns"
	"phonond/scripts/harness/proctest"
)

const (
	distance = 60 * time.Millisecond
	timeout  = 2 * time.Minute
)

// site is the cluster and its network. Each region also has a host for clients, which is named after it.
type site struct {
	*proctest.Cluster
	t         *testing.T
	network   *netns.Network
	password  string
	phononctl string
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func startSite(t *testing.T) *site {
	if os.Geteuid() != 0 {
		t.Fatal("network namespaces need root")
	}
	logging.Disable()
	dir := t.TempDir()
	program, err := proctest.Build(t.Context(), dir)
	must(t, err)
	s := &site{t: t}
	s.phononctl, err = proctest.BuildPhononctl(t.Context(), dir)
	must(t, err)
	s.network, err = netns.New()
	must(t, err)
	t.Cleanup(func() { must(t, s.network.Close()) })
	secrets, err := netns.NewSecrets(dir)
	must(t, err)
	s.password = secrets.Password

	add := func(host, region string) (ip string, err error) {
		bridge, err := s.network.BridgeOf(region, dir, distance)
		if err == nil {
			err = s.network.Add(host, bridge)
		}
		if err != nil {
			return "", err
		}
		return s.network.Move(host)
	}
	for _, region := range []string{"east", "west"} {
		_, err := add(region, region)
		must(t, err)
	}
	s.Cluster, err = proctest.New(proctest.Options{
		Program: program, Dir: dir, Password: s.password,
		Regions: []proctest.Region{{Name: "east", Nodes: 2}, {Name: "west", Nodes: 2}},
		Flags:   []string{"--survival-goal=region"},
		Host: func(node, region string) (h proctest.Host, err error) {
			ip, err := add(node, region)
			if err != nil {
				return h, err
			}
			h.Enter = s.network.Enter(node)
			h.Move = func() (resp, cluster, gossip string, err error) { return ip + ":6379", ip + ":7379", ip + ":7946", nil }
			h.Flags, err = secrets.Flags(region, node)
			return h, err
		},
	})
	must(t, err)
	t.Cleanup(func() {
		must(t, s.Close())
		if t.Failed() {
			t.Log(s.Logs())
		}
	})
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	must(t, s.Start(ctx))
	return s
}

func (s *site) nodesIn(region string) []*proctest.Node {
	return slices.DeleteFunc(slices.Clone(s.Nodes()), func(n *proctest.Node) bool { return n.Region != region })
}

// hostsIn returns the hosts of a region's clients and nodes.
func (s *site) hostsIn(region string) []string {
	hosts := []string{region}
	for _, n := range s.nodesIn(region) {
		hosts = append(hosts, n.ID)
	}
	return hosts
}

func (s *site) link() (directions []netns.Direction) {
	for _, a := range s.hostsIn("east") {
		for _, b := range s.hostsIn("west") {
			directions = append(directions, netns.Direction{a, b}, netns.Direction{b, a})
		}
	}
	return directions
}

func (s *site) dialFrom(region string) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return func(ctx context.Context, network, addr string) (c net.Conn, err error) {
		err = s.network.On(region, func() (err error) {
			c, err = new(net.Dialer).DialContext(ctx, network, addr)
			return err
		})
		return c, err
	}
}

// ctl runs phononctl in a region.
func (s *site) ctl(region string, args ...string) (string, error) {
	args = slices.Concat(s.network.Enter(region), []string{s.phononctl, "--addr", s.nodesIn(region)[0].Addr()}, args)
	cmd := exec.CommandContext(s.t.Context(), args[0], args[1:]...)
	cmd.Env = append(os.Environ(), "PHONONCTL_PASSWORD="+s.password)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (s *site) until(what string, cond func() error) {
	s.t.Helper()
	if err := proctest.Within(s.t.Context(), timeout, cond); err != nil {
		s.t.Fatalf("waited for %s: %v", what, err)
	}
}

// awaitStatus waits until the status in a region has all the wanted texts, and none that starts with "!".
func (s *site) awaitStatus(region string, want ...string) {
	s.t.Helper()
	s.until(fmt.Sprint("the status ", want), func() error {
		out, _ := s.ctl(region, "status", "-o", "wide")
		for _, text := range want {
			if text, absent := strings.CutPrefix(text, "!"); strings.Contains(out, text) == absent {
				return errors.New(out)
			}
		}
		return nil
	})
}

func TestEitherRegionCanBeLost(t *testing.T) {
	s := startSite(t)
	s.awaitStatus("east", "which loses nothing", "!warning")
	s.measureWrites()
	counter := new(counter)
	for _, regions := range [][2]string{{"east", "west"}, {"west", "east"}} {
		s.lose(regions[0], regions[1], counter)
	}
}

func (s *site) lose(lost, kept string, counter *counter) {
	t := s.t
	doomed, survivor := s.startWorker(lost, counter), s.startWorker(kept, counter)
	s.until("both regions to count", doomed.countsAfter(time.Now()))
	s.until("both regions to count", survivor.countsAfter(time.Now()))

	for _, host := range s.hostsIn(lost) {
		must(t, s.network.Link(host, false))
	}
	must(t, s.Kill(s.nodesIn(lost)...))
	doomed.stop()
	s.awaitStatus(kept, `"phononctl recover"`)

	var written sync.WaitGroup
	began := time.Now()
	written.Go(func() {
		err := proctest.Within(t.Context(), timeout, func() error {
			_, err := survivor.client.Do(t.Context(), "SET", "probe", "1")
			return err
		})
		t.Logf("without %s: the first write came %v after the command (%v)", lost, time.Since(began).Round(time.Millisecond), err)
	})
	out, err := s.ctl(kept, "recover", "--yes")
	t.Logf("the command took %v:\n%s", time.Since(began).Round(time.Millisecond), out)
	written.Wait()
	if err != nil || strings.Count(out, "Nothing is lost") != 3 {
		t.Fatalf("the recovery of three groups is not without a loss: %v", err)
	}
	s.until("the survivor to count", survivor.countsAfter(time.Now()))
	s.awaitStatus(kept, "writes may be in region "+kept+" only")

	must(t, s.network.Drop(s.link()))
	for _, host := range s.hostsIn(lost) {
		must(t, s.network.Link(host, true))
	}
	for _, n := range s.nodesIn(lost) {
		must(t, n.Start())
	}
	s.awaitStatus(lost, "has no leader")
	if _, err := doomed.client.Do(t.Context(), "GET", "count"); err == nil {
		t.Errorf("region %s serves without its link", lost)
	}
	if out, _ := s.ctl(lost, "recover", "--dry-run"); strings.Contains(out, "Nothing is lost") || !strings.Contains(out, "has restarted") {
		t.Errorf("region %s offers a recovery without a warning:\n%s", lost, out)
	}

	must(t, s.network.Restore(s.link()))
	s.awaitStatus(lost, "which loses nothing", "!warning")
	s.until("the survivor to count", survivor.countsAfter(time.Now()))
	survivor.stop()
	must(t, survivor.checkLock())
	count, err := doomed.client.Redis().Get(t.Context(), "count").Int()
	must(t, errors.Join(err, counter.check(count)))
	t.Logf("without %s: all %d acknowledged increments are there", lost, len(counter.acknowledged))
}

// measureWrites logs the latency of writes from the leader's region, in round trips between the regions.
func (s *site) measureWrites() {
	const clients, each = 64, 100
	median := func(n *proctest.Node, clients int, args ...string) time.Duration {
		took := make([]time.Duration, clients*each)
		must(s.t, proctest.Parallel(clients, func(i int) error {
			c, err := n.Dial() // this process is in the first region
			if err != nil {
				return err
			}
			defer c.Close()
			for j := 0; j < each && err == nil; j++ {
				began := time.Now()
				_, err = c.Must(append(args[:len(args):len(args)], strconv.Itoa(i))...)
				took[i*each+j] = time.Since(began)
			}
			return err
		}))
		slices.Sort(took)
		return took[len(took)/2]
	}
	trip := median(s.nodesIn("west")[0], 1, "ECHO")
	for _, n := range s.nodesIn("east") {
		write := median(n, clients, "SET", "latency")
		s.t.Logf("%d clients of %s: a write takes %v, or %.3f round trips of %v", clients, n.ID, write, float64(write)/float64(trip), trip)
	}
}
