package integration

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"phonond/client/admin"
	"phonond/cluster/config"
	"phonond/cluster/test/clustertest"
)

// faultCluster is a cluster of 2+2 nodes with HTTP ports. All keys live in group east, which east-1 leads.
type faultCluster struct {
	*Cluster
	free *sync.Map // free disk bytes by node; absent means plenty
}

// faultCase is a fault, and the reply that a client of one node gets to a write during it.
type faultCase struct {
	name  string
	via   string
	fault func(r faultCluster) (repair func())
	reply string // the prefix of the reply to SET
	why   string // a substring of the status
	// serves is true if a load balancer should keep the node: its reads work, and no other node can serve more.
	serves bool
}

// noReply stands for a write that blocks, or whose connection is closed.
const noReply = "no reply"

var faultCases = []faultCase{
	{
		name:   "leader's memory full",
		via:    "west-1",
		fault:  fullMemory("east-1"),
		reply:  "OOM",
		why:    "east-1 rejects writes: the memory is full on east-1",
		serves: true,
	},
	{
		name:   "all memory full",
		via:    "east-1",
		fault:  fullMemory("east-1", "east-2", "west-1", "west-2"),
		reply:  "OOM",
		why:    "delete keys",
		serves: true,
	},
	{
		name:   "follower's memory full",
		via:    "east-2",
		fault:  fullMemory("east-2"),
		reply:  "OK",
		why:    "node east-2: its memory is full",
		serves: true,
	},
	{
		name:   "all disks low",
		via:    "west-1",
		fault:  freeDisk(100<<20, "east-1", "east-2", "west-1", "west-2"),
		reply:  "MISCONF",
		why:    "has a low disk",
		serves: true,
	},
	{
		name:   "all disks full",
		via:    "east-2",
		fault:  freeDisk(0, "east-1", "east-2", "west-1", "west-2"),
		reply:  "MISCONF",
		why:    "has a full disk",
		serves: true,
	},
	{
		name:   "follower's disk full",
		via:    "east-2",
		fault:  freeDisk(0, "east-2"),
		reply:  "OK",
		why:    "node east-2: its disk is full",
		serves: true,
	},
	{
		name:  "home region down",
		via:   "west-1",
		fault: crashed("east-1", "east-2"),
		reply: "CLUSTERDOWN",
		why:   "group east has no leader",
	},
	{
		name:  "regions partitioned",
		via:   "west-1",
		fault: partitioned("east", "west"),
		reply: "CLUSTERDOWN",
		why:   "group east has no leader",
	},
	{
		name:   "regions partitioned, home side",
		via:    "east-2",
		fault:  partitioned("east", "west"),
		reply:  "OK",
		why:    "group west has no leader",
		serves: true,
	},
	{
		name:  "partitioned from the leader",
		via:   "west-2",
		fault: partitioned("west-2", "east-1"),
		reply: "CLUSTERDOWN",
		why:   "check the network",
	},
	{
		name:  "starting",
		via:   "east-2",
		fault: startsWithFullDisk("east-2"),
		reply: "LOADING",
		why:   "LOADING",
	},
	{
		name:  "restore",
		via:   "west-1",
		fault: toggled("east-1", "PHONON.RESTORE BEGIN id 1", "PHONON.RESTORE CANCEL"),
		reply: "LOADING",
		why:   "restore",
	},
	{
		name:   "another node paused",
		via:    "west-1",
		fault:  toggled("east-1", "CLIENT PAUSE 60000", "PING"),
		reply:  "OK",
		why:    "node east-1: CLIENT PAUSE",
		serves: true,
	},
	{
		name:  "all commands paused",
		via:   "east-2",
		fault: toggled("east-2", "CLIENT PAUSE 60000 ALL", "PING"),
		reply: noReply,
		why:   "deadline exceeded",
	},
	{
		name:  "too many clients",
		via:   "east-2",
		fault: toggled("east-2", "CONFIG SET maxclients 1", "CONFIG SET maxclients 100"),
		reply: "ERR max number of clients",
		why:   "max number of clients",
	},
}

// requestErrors are the documented errors that depend on the client, the command or its timing, not on a lasting
// state of a node or group.
var requestErrors = []string{"TRYAGAIN", "TIMEOUT", "CROSSSLOT", "NOSESSION", "UNCONFIRMED", "MISMATCH", "DENIED"}

// TestEveryDocumentedErrorIsProvokedByAFaultTest fails if the manual lists an error that
// [TestHealthReportsAgreeWithWriteOutcomes] does not provoke.
func TestEveryDocumentedErrorIsProvokedByAFaultTest(t *testing.T) {
	t.Parallel()
	manual, err := os.ReadFile("../../../docs/operate/troubleshoot.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(manual), "## Errors that clients get")
	table, _, _ = strings.Cut(table, "\n#")
	rows := regexp.MustCompile("(?m)^\\| `([A-Z]+)").FindAllStringSubmatch(table, -1)
	if len(rows) == 0 {
		t.Fatal("the manual has no table of errors")
	}
	for _, row := range rows {
		if code := row[1]; !slices.Contains(requestErrors, code) && !slices.ContainsFunc(faultCases, func(c faultCase) bool {
			return strings.HasPrefix(c.reply, code)
		}) {
			t.Errorf("no fault case provokes the error %s", code)
		}
	}
}

// TestHealthReportsAgreeWithWriteOutcomes compares status, the console, the probes and the metrics with the reply to
// a real write, during each fault and after it.
//
//test:long
func TestHealthReportsAgreeWithWriteOutcomes(t *testing.T) {
	t.Parallel()
	for _, test := range faultCases {
		t.Run(test.name, func(t *testing.T) {
			withFaultCluster(t, func(r faultCluster) {
				repair := test.fault(r)
				time.Sleep(reportDelay) // the reports must be correct after reportDelay
				r.checkReports(test)
				repair()
				time.Sleep(reportDelay)
				r.checkReports(faultCase{via: test.via, reply: "OK", serves: true})
			})
		})
	}
}

// TestLoadBalancerProbeReflectsRegionLoss crashes the primary region. If it owned all keys, /servez must fail on
// every surviving node, even one with a replica. With spread keys, it must succeed on all.
func TestLoadBalancerProbeReflectsRegionLoss(t *testing.T) {
	t.Parallel()
	for _, spread := range []bool{false, true} {
		withConfig(t, func(conf *config.Config) {
			withConsole(conf)
			if spread {
				clustertest.Spread(conf)
			}
		}, func(t *testing.T, c *Cluster) {
			r := faultCluster{Cluster: c}
			check := func(want bool) {
				for _, node := range []string{"west-1", "west-2", "west-3"} {
					if ok, text := r.get(node, "/servez"); ok != want {
						t.Errorf("spread = %t: unexpected /servez of %s: %s", spread, node, text)
					}
				}
			}
			check(true)
			crashed("east-1", "east-2", "east-3")(r)
			time.Sleep(reportDelay)
			check(spread)
		}, Region{"east", 3}, Region{"west", 3})
	}
}

func withFaultCluster(t *testing.T, test func(faultCluster)) {
	var free sync.Map
	withSetup(t, func(c *Cluster) {
		c.Configure = func(conf *config.Config) {
			withoutRelays(conf) // so that one failed link can separate a node from its leader
			limitMemory(conf)
			withConsole(conf)
		}
		c.Space = func(node string) (uint64, uint64, error) {
			if bytes, ok := free.Load(node); ok {
				return bytes.(uint64), 1 << 40, nil
			}
			return 1 << 39, 1 << 40, nil
		}
	}, func(_ *testing.T, c *Cluster) {
		operator := c.Client("east-1")
		c.WaitLevel(operator)
		operator.Close()
		c.Transfer("east", "east-1")
		test(faultCluster{c, &free})
	}, twoByTwo...)
}

func (r faultCluster) checkReports(test faultCase) {
	reply := r.set(test.via)
	if !strings.HasPrefix(reply, test.reply) {
		r.t.Errorf("SET: %q, want %q", reply, test.reply)
	}
	works := reply == "OK"
	expect := func(report string, got, want bool, text string) {
		if got != want {
			r.t.Errorf("SET = %q, but %s is %t: %s", reply, report, got, text)
		}
	}

	healthy, writable, text := r.status(test.via)
	expect("writable in status", writable, works, text)
	if !works || test.why == "" { // if the write works during a fault, another group may still be down, so skip the check
		expect("healthy in status", healthy, works, text)
	}
	expect("the reason in status", strings.Contains(text, test.why), true, text)
	_, page := r.get(test.via, fmt.Sprint("/?uncached=", time.Now().Unix()))
	expect("the console's verdict",
		strings.Contains(page, `class="verdict`) && !regexp.MustCompile(`rites fail in [^<]*east`).MatchString(page),
		works, page)

	for path, want := range map[string]bool{"/livez": true, "/servez": test.serves, "/readyz?group=east": works} {
		ok, text := r.get(test.via, path)
		expect(path, ok, want, text)
	}
	if test.reply == "OOM" { // out-of-memory nodes must stay in the Kubernetes Service, or no client could delete keys
		ok, text := r.get(test.via, "/readyz")
		expect("/readyz", ok, true, text)
		expect("the success of DEL", !strings.HasPrefix(r.reply(test.via, "DEL", "k"), "OOM"), true, "")
		r.waitStatus(test.via, "the group system is writable", func(s admin.Status) bool {
			return s.Health[0].Group == "system" && s.Health[0].Writable
		})
	}

	// The conditions of the alerts PhonondNodeNotServing, PhonondGroupNotWritable and PhonondRestoreUnfinished.
	_, own := r.get(test.via, "/metrics")
	serving := strings.Contains(own, "\nphonond_serving 1\n")
	expect("phonond_serving", serving, test.serves, "")
	alert := !serving
	if leader := r.Leader("east"); leader != "" {
		_, metrics := r.get(leader, "/metrics")
		alert = alert || !strings.Contains(metrics, "\nphonond_group_writable{group=\"east\"} 1\n")
	}
	expect("the alert condition", alert, !works, "")
}

func (r faultCluster) set(node string) string { return r.reply(node, "SET", "k", "v") }

// reply sends a command over a new connection.
func (r faultCluster) reply(node string, args ...string) string {
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()
	cl, err := r.Dial(ctx, node)
	if err == nil {
		defer cl.Close()
		cl.SetDeadline(time.Now().Add(15 * time.Second))
		if v, err := cl.Try(args...); err == nil {
			return v.Str
		}
	} else if strings.HasPrefix(err.Error(), "ERR") {
		return err.Error()
	}
	return noReply
}

// status returns the status as phononctl sees it. phononctl exits with 0 if healthy is true.
func (r faultCluster) status(node string) (healthy, writable bool, text string) {
	operator, err := r.Operator(node, 3)
	if err != nil {
		r.t.Fatal(err)
	}
	defer operator.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	s, err := operator.Admin().Status(ctx)
	if err != nil {
		return false, false, err.Error()
	}
	writable = slices.ContainsFunc(s.Health, func(g admin.GroupHealth) bool { return g.Group == "east" && g.Writable })
	return s.Healthy, writable, fmt.Sprintf("%+v", s)
}

// get requests a page of a node's HTTP port, and reports whether the status is 200.
func (r faultCluster) get(node, path string) (ok bool, body string) {
	web := http.Client{Timeout: time.Minute, Transport: &http.Transport{DisableKeepAlives: true, DisableCompression: true,
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return r.Net.Host("client", "").Dial(ctx, addr)
		},
	}}
	reply, err := web.Get("http://default:" + password + "@" + addr(node, consolePort) + path)
	if err != nil {
		r.t.Fatal(err)
	}
	defer reply.Body.Close()
	b, err := io.ReadAll(reply.Body)
	if err != nil {
		r.t.Fatal(err)
	}
	return reply.StatusCode == http.StatusOK, string(b)
}

// onEach returns a fault that is switched on and off for each node.
func onEach(nodes []string, set func(r faultCluster, node string, on bool)) func(faultCluster) func() {
	return func(r faultCluster) func() {
		for _, node := range nodes {
			set(r, node, true)
		}
		return func() {
			for _, node := range nodes {
				set(r, node, false)
			}
		}
	}
}

func fullMemory(nodes ...string) func(faultCluster) func() {
	return onEach(nodes, func(r faultCluster, node string, on bool) {
		r.SetMemory(node, 1)
		if on {
			r.SetMemory(node, memoryLimit+1)
		}
	})
}

func freeDisk(bytes uint64, nodes ...string) func(faultCluster) func() {
	return onEach(nodes, func(r faultCluster, node string, on bool) {
		if on {
			r.free.Store(node, bytes)
		} else {
			r.free.Delete(node)
		}
	})
}

func crashed(nodes ...string) func(faultCluster) func() {
	return onEach(nodes, func(r faultCluster, node string, on bool) {
		if on {
			r.Crash(node)
		} else {
			r.Start(node)
		}
	})
}

func startsWithFullDisk(node string) func(faultCluster) func() {
	return func(r faultCluster) func() {
		start := crashed(node)(r)
		defer start()
		return freeDisk(0, node)(r)
	}
}

func partitioned(a, b string) func(faultCluster) func() {
	return func(r faultCluster) func() {
		r.Net.Cut(a, b)
		return r.Net.HealAll
	}
}

// toggled returns a fault that one command starts and another ends, on the same connection.
func toggled(node, begin, end string) func(faultCluster) func() {
	return func(r faultCluster) func() {
		operator := r.Client(node)
		do := func(line string) {
			if v := operator.Do(strings.Fields(line)...); v.IsError() {
				r.t.Fatalf("%s: %s", line, v.Str)
			}
		}
		do(begin)
		return func() {
			do(end)
			operator.Close()
		}
	}
}
