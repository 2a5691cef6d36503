package snippets

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/netns"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/harness/testtool"
)

// regionName has the addresses of both nodes in us-east-1.
const regionName = "phonond-east.example.com"

// recordings is the directory with phonon's traffic. The variable is read before TestMain clears it.
var recordings = cmp.Or(os.Getenv("PHONOND_VECTORS"), "../testdata")

// site is the cluster of phonon's recipe, with each node in a network namespace. It has two more machines: "worker" is
// in the trusted networks, and "outsider" is not.
type site struct {
	*shell
	network *netns.Network
	ip      map[string]string
	running map[string]*proctest.Process
}

func newSite(t *testing.T) *site {
	if os.Geteuid() != 0 {
		t.Skip("network namespaces need root")
	}
	testtool.Need(t, "ip", "nft", "nsenter", "unshare")
	network, err := netns.New()
	check(t, err)
	t.Cleanup(func() { check(t, network.Close()) })
	s := &site{shell: newShell(t, ""), network: network, ip: map[string]string{}, running: map[string]*proctest.Process{}}

	var names strings.Builder
	for _, host := range append(slices.Sorted(maps.Keys(regions)), "worker", "outsider") {
		check(t, network.Add(host, "br0"))
		s.ip[host], err = network.Move(host)
		check(t, err)
		fmt.Fprintln(&names, s.ip[host], host+".example.com")
		if regions[host] == "us-east-1" {
			fmt.Fprintln(&names, s.ip[host], regionName)
		}
	}
	s.write("hosts", names.String())

	s.run(snippet(t, "use/phonon.md", "phonond init", "10.1.0.0/16", s.ip["worker"]+"/32"))
	for node := range regions {
		dir := filepath.Join(s.dir, "phonond-cluster/nodes", node)
		s.write(node+".yaml", strings.NewReplacer("/etc/phonond", dir, "/var/lib/phonond", dir+"/data").
			Replace(read(t, dir, "phonond.yaml")))
		s.start(node)
	}
	s.awaitAllNodes()
	return s
}

// command returns a command that runs on a machine, where the site's host names resolve.
func (s *site) command(host string, args ...string) *exec.Cmd {
	args = slices.Concat(s.network.Enter(host),
		[]string{"unshare", "--mount", "sh", "-c", `mount --bind hosts /etc/hosts && exec "$@"`, "sh"}, args)
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir, cmd.Env = s.dir, append(os.Environ(), "RESOLV_MULTI=on")
	return cmd
}

// launch runs a command until the test ends, and shows its log if the test fails.
func (s *site) launch(cmd *exec.Cmd) *proctest.Process {
	var log strings.Builder
	cmd.Stderr = &log
	p, err := proctest.StartProcess(cmd)
	check(s.t, err)
	s.t.Cleanup(func() {
		check(s.t, p.Kill())
		if s.t.Failed() {
			s.t.Logf("%s:\n%s", cmd, log.String())
		}
	})
	return p
}

func (s *site) start(node string) {
	s.running[node] = s.launch(s.command(node, phonond, "server", "--config", node+".yaml"))
}

func (s *site) until(cond func() error) {
	s.t.Helper()
	check(s.t, proctest.Within(s.t.Context(), proctest.Timeout, cond))
}

// ask sends a command to the main port of a node.
func (s *site) ask(node, password string, args ...string) (resp.Value, error) {
	conf := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: node + ".example.com"}
	conf.RootCAs.AppendCertsFromPEM([]byte(read(s.t, s.dir, "phonond-cluster/clients-ca.crt")))
	conn, err := proctest.DialTLS(s.ip[node]+":6379", password, conf)
	if err != nil {
		return resp.Value{}, err
	}
	defer conn.Close()
	return conn.Must(args...)
}

// admin repeats an operator's command until it succeeds.
func (s *site) admin(node string, args ...string) (reply resp.Value) {
	s.t.Helper()
	password := strings.TrimSpace(read(s.t, s.dir, "phonond-cluster/password"))
	s.until(func() (err error) {
		reply, err = s.ask(node, password, args...)
		return err
	})
	return reply
}

func (s *site) awaitAllNodes() {
	s.t.Helper()
	for node := range regions {
		s.until(func() error {
			status := s.admin(node, "PHONON.STATUS")
			if status.Field("healthy").Int != 1 || len(status.Field("unready_nodes").Elems) > 0 {
				return fmt.Errorf("%s reports %v", node, status.Field("warnings"))
			}
			return nil
		})
	}
}

// busiest returns the node with the most connections from the workers, and makes it their group's leader.
func (s *site) busiest() string {
	clients := func(node string) int { return strings.Count(s.admin(node, "CLIENT", "LIST").Str, s.ip[node]+":6380") }
	node := "use1-a"
	if clients("use1-b") > clients(node) {
		node = "use1-b"
	}
	s.admin(node, "PHONON.TRANSFER-LEADER", "us-east-1", node)
	return node
}

// counters is a running count_under_lock.py.
type counters struct {
	*site
	requests io.WriteCloser
	reports  *json.Decoder
}

// counterThreads is the number of its workers.
const counterThreads = 4

// tally is its report. Pause is the longest time between two increments, in seconds.
type tally struct {
	Count, Errors, Overlaps, WrongValues, ResentReleases int
	Pause                                                float64
}

func (s *site) startCounters(key, prelude string) *counters {
	program, err := filepath.Abs("testdata/count_under_lock.py")
	check(s.t, err)
	cmd := s.command("worker", "/usr/bin/python3", program, regionName, key, prelude)
	requests, err := cmd.StdinPipe()
	check(s.t, err)
	reports, err := cmd.StdoutPipe()
	check(s.t, err)
	s.launch(cmd)
	c := &counters{site: s, requests: requests, reports: json.NewDecoder(reports)}
	c.awaitProgress()
	return c
}

// tally returns the totals, and the longest pause since the counter had the given value.
func (c *counters) tally(since int) (r tally) {
	fmt.Fprintln(c.requests, since)
	check(c.t, c.reports.Decode(&r))
	if r.Overlaps+r.WrongValues > 0 {
		c.t.Fatalf("the lock had two holders, or a write was lost: %+v", r)
	}
	return r
}

func (c *counters) awaitProgress() {
	c.t.Helper()
	from := c.tally(0).Count
	c.until(func() error {
		if r := c.tally(from); r.Count < from+50 {
			return fmt.Errorf("the workers have stalled: %+v", r)
		}
		return nil
	})
}

// survive checks that the workers go on counting after a fault, and after the node's restart. It returns how many
// errors they got, and how many releases were applied before they were resent.
func (c *counters) survive(node, fault string, inject, mend func()) (errs, resent int) {
	c.t.Helper()
	before := c.tally(0)
	inject()
	c.awaitProgress()
	mend()
	c.start(node)
	c.awaitAllNodes()
	c.awaitProgress()
	after := c.tally(before.Count)
	errs = after.Errors - before.Errors
	resent = after.ResentReleases - before.ResentReleases
	c.t.Logf("%s %s: a pause of %.2f s, %d errors, %d releases applied and resent", node, fault, after.Pause, errs, resent)
	return errs, resent
}

// The steps share a site, because creating it takes most of their time.
func TestPhononWorksFromAnotherMachine(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.checkRecordingsReplay()
	s.checkOthersStayOut()
	s.checkFailovers()
}

func (s *site) checkRecordingsReplay() {
	for i, node := range slices.Sorted(maps.Keys(regions)) {
		version := []string{"seed", "0.12", "2.0", "0.12"}[i] // the last one leaves its scripts for the counters
		s.admin(node, "FLUSHALL")
		s.admin(node, "SCRIPT", "FLUSH")
		check(s.t, s.network.On("worker", func() error {
			n, err := proctest.Replay(s.ip[node]+":6380", recordings+"/phonon-"+version+".jsonl")
			s.t.Logf("phonon %s through %s: %d replies compared", version, node, n)
			return err
		}))
	}
}

func (s *site) checkOthersStayOut() {
	for node := range regions {
		for host, addr := range map[string]string{"outsider": s.ip[node], node: "127.0.0.1"} {
			err := s.network.On(host, func() error {
				_, err := proctest.Call(addr+":6380", "PING")
				return err
			})
			if !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET) {
				s.t.Errorf("from %s, the trusted port of %s gives %v, want a closed connection", host, node, err)
			}
		}
		err := s.network.On("worker", func() error {
			_, err := s.ask(node, "", "GET", "k")
			return err
		})
		if err == nil || !strings.Contains(err.Error(), "NOAUTH") {
			s.t.Errorf("without a password, the main port of %s gives %v, want NOAUTH", node, err)
		}
	}
}

func (s *site) checkFailovers() {
	t, nothing := s.t, func() {}
	plain := s.startCounters("plain", "")
	kill := func(node string) {
		// On a kernel that closes a killed process's listener last, a worker's one resend can still reach it.
		if errs, _ := plain.survive(node, "killed", func() { check(t, s.running[node].Kill()) }, nothing); errs > counterThreads {
			t.Errorf("the kill of %s cost %d calls, want at most one for each worker", node, errs)
		}
	}
	kill(s.busiest())
	kill(s.busiest()) // the workers have moved to the region's other node
	kill("usw1-a")
	kill("usw1-b")

	node := s.busiest()
	errs, resent := plain.survive(node, "drained", func() {
		check(t, s.running[node].Terminate())
		<-s.running[node].Done()
	}, nothing)
	if errs+resent > 0 {
		t.Errorf("the drain of %s cost %d calls and repeated %d, want none", node, errs, resent)
	}

	// New workers connect to the same node, whichever the resolver puts first.
	plain.requests.Close()
	plain = s.startCounters("untimed", "")
	timed := s.startCounters("timed", snippet(t, "use/phonon.md", "socket_timeout"))
	node = s.busiest()
	var stalled int
	errs, _ = timed.survive(node, "switched off", func() {
		check(t, s.network.Link(node, false))
		check(t, s.running[node].Kill())
		stalled = plain.tally(0).Count
	}, func() {
		if count := plain.tally(0).Count; count > stalled+1 { // one reply may have been in flight
			t.Errorf("workers without timeouts have counted from %d to %d, but the manual says that they hang", stalled, count)
		}
		check(t, s.network.Link(node, true))
	})
	if errs > 0 {
		t.Errorf("switching %s off cost %d calls, want none", node, errs)
	}
}
