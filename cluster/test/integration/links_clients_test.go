package integration

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/placement"
	"phonond/cluster/test/clustertest"
	"phonond/redisproto/resp"
)

// servedWithin is how soon after a link fails every node must serve every group again.
const servedWithin = 10 * time.Second

// slowReply is the longest that a command may take on a working path, relayed or not.
const slowReply = 1500 * time.Millisecond

// transferPause is how long a leadership transfer may delay requests, according to docs/operate/phononctl.md: two
// election timeouts.
const transferPause = 2 * time.Second

// transferHome matches the log line with which a leader begins a transfer to its group's home, and captures the time
// and the group.
var transferHome = regexp.MustCompile(`time=(\S+) level=INFO msg="transferring leadership back to the home region".* group=(\S+)`)

var linkRegions = []string{"east", "west", "north"}

// withThreeRegions runs a test on regions of the given sizes, 70 to 130 ms apart. A key belongs to the group that its
// prefix names.
func withThreeRegions(t *testing.T, sizes [3]int, goal placement.Goal, test func(t *testing.T, c *Cluster)) {
	t.Helper()
	withSetup(t, func(c *Cluster) {
		c.Goal = goal
		c.Configure = func(conf *config.Config) {
			sentinelOn(conf)
			for _, region := range linkRegions {
				conf.PlacementRules = append(conf.PlacementRules, config.Rule{Prefix: region + ":", Region: region})
			}
		}
		c.Net.Latency("east", "west", 70*time.Millisecond)
		c.Net.Latency("east", "north", 90*time.Millisecond)
		c.Net.Latency("west", "north", 130*time.Millisecond)
	}, func(t *testing.T, c *Cluster) {
		admin := c.Client("east-1")
		c.WaitLevel(admin)
		c.WaitBalanced(admin)
		admin.Close()
		test(t, c)
	}, Region{"east", sizes[0]}, Region{"west", sizes[1]}, Region{"north", sizes[2]})
}

// linkClients uses every group through each of some nodes, and fails the test for whatever goes wrong outside the
// time that [linkClients.allowOutage] grants. Sessions and waiters must survive that time too.
type linkClients struct {
	*Cluster
	nodes       []string
	stop        context.CancelFunc
	running     context.Context
	work        sync.WaitGroup
	subscribers map[string]*clustertest.Subscriber
	waiters     map[string]<-chan resp.Value // by key

	mu        sync.Mutex
	from, to  time.Time // the last outage that was allowed
	published []string  // the messages that must arrive everywhere
	longest   time.Duration
}

func (c *Cluster) startLinkClients(nodes ...string) *linkClients {
	l := &linkClients{Cluster: c, nodes: nodes, subscribers: map[string]*clustertest.Subscriber{}}
	l.running, l.stop = context.WithCancel(context.Background())
	for _, node := range nodes {
		l.subscribers[node] = c.Subscribe(node, "SUBSCRIBE", "news")
	}
	var opened sync.WaitGroup
	for _, node := range nodes {
		opened.Go(func() { l.holdLocks(node) })
		l.publish(node)
		for _, group := range linkRegions {
			l.count(node, group)
		}
		l.every(2*time.Second, node, anyGroup, "readiness and Sentinel", func(*Client) error { return l.checkLeaders(node) })
	}
	l.startWaiters()
	opened.Wait()
	return l
}

// allowOutage excuses the errors and delays of the next servedWithin.
func (l *linkClients) allowOutage() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.from, l.to = time.Now(), time.Now().Add(servedWithin)
}

// excused reports whether an operation that began at the given time, and ends now, lies in an allowed outage.
func (l *linkClients) excused(began time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return began.Before(l.to) && time.Now().After(l.from) && time.Now().Before(l.to.Add(slowReply))
}

// anyGroup stands for the group of an operation that is not tied to a single one.
const anyGroup = ""

// delayedByTransfer reports whether a transfer of a group's leadership to its home region explains the latency of an
// operation that began at the given time, and ends now. A transfer excuses no error.
func (l *linkClients) delayedByTransfer(group string, began time.Time) bool {
	return slices.ContainsFunc(transferHome.FindAllStringSubmatch(l.Logs(), -1), func(match []string) bool {
		start, err := time.Parse(time.RFC3339, match[1])
		if err != nil || group != anyGroup && group != match[2] {
			return false
		}
		paused := min(time.Since(start), transferPause) - max(began.Sub(start), 0)
		return time.Since(began)-paused < slowReply
	})
}

// every repeats an operation on a connection to a node, until it fails without an excuse.
func (l *linkClients) every(interval time.Duration, node, group, what string, do func(*Client) error) {
	client := l.Client(node)
	l.work.Go(func() {
		defer func() { client.Close() }()
		for redials := 0; l.running.Err() == nil; {
			began := time.Now()
			err := do(client)
			if (errors.Is(err, io.EOF) || errors.Is(err, syscall.EPIPE)) && redials < len(linkRegions) {
				client.Close() // a former master disconnects its clients once
				client = l.Client(node)
				redials++
				continue
			}
			took := time.Since(began)
			if err == nil && took > slowReply && !l.delayedByTransfer(group, began) {
				err = fmt.Errorf("took %v", took)
			}
			if err != nil && !l.excused(began) {
				l.t.Errorf("%s on %s at %s: %v", what, node, began.Format("04:05.000"), err)
				return
			}
			l.mu.Lock()
			if err != nil {
				l.longest = max(l.longest, time.Since(l.from))
			}
			l.mu.Unlock()
			time.Sleep(interval - took)
		}
	})
}

func replyError(v resp.Value, err error) error {
	if err == nil && v.IsError() {
		return fmt.Errorf("%s", v.Str)
	}
	return err
}

// count increments a counter. An increment must be applied once, however often it is resent.
func (l *linkClients) count(node, group string) {
	var sent int64
	l.every(time.Second, node, group, "INCR in "+group, func(c *Client) error {
		sent++
		v, err := c.Try("INCR", group+":count:"+node)
		if v.Int > sent {
			l.t.Errorf("%d increments through %s made %d", sent, node, v.Int)
		}
		return replyError(v, err)
	})
}

// holdLocks takes a lock in every group, and keeps their session alive as the client libraries do.
func (l *linkClients) holdLocks(node string) {
	const ttl = 10 * time.Second
	client := l.Client(node)
	defer client.Close()
	id := client.Do("SESSION.OPEN", strconv.FormatInt(ttl.Milliseconds(), 10)).Str
	for _, group := range linkRegions {
		if err := replyError(client.Try("LOCK.ACQUIRE", group+":lock:"+node, node, "0", "SESSION", id)); err != nil {
			l.t.Errorf("LOCK.ACQUIRE through %s: %v", node, err)
		}
	}
	l.every(ttl/3, node, anyGroup, "SESSION.KEEPALIVE", func(c *Client) error { return replyError(c.Try("SESSION.KEEPALIVE", id)) })
}

func (l *linkClients) publish(node string) {
	n := 0
	l.every(time.Second/4, node, anyGroup, "PUBLISH", func(c *Client) error {
		n++
		began, text := time.Now(), fmt.Sprintf("%s %05d", node, n)
		err := replyError(c.Try("PUBLISH", "news", text))
		if err != nil {
			return err
		}
		l.work.Go(func() {
			time.Sleep(time.Second / 2) // a message that is in flight when a link fails is lost too
			l.mu.Lock()
			defer l.mu.Unlock()
			if began.After(l.to) || time.Now().Before(l.from) {
				l.published = append(l.published, "news "+text)
			}
		})
		return nil
	})
}

// checkLeaders returns an error unless a node reaches all leaders, that of system too, and its sentinel names the
// masters. It tolerates a leadership transfer, which elections are counted for.
func (l *linkClients) checkLeaders(node string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	if err := l.Node(node).ReadyNow(ctx, ""); err != nil {
		return err
	}
	for _, group := range linkRegions {
		for end := time.Now().Add(slowReply); l.masterAt(node, group) != l.Leader(group)+" 6379"; time.Sleep(100 * time.Millisecond) {
			if time.Now().After(end) {
				return fmt.Errorf("the master of %s is %q, but %q leads", group, l.masterAt(node, group), l.Leader(group))
			}
		}
	}
	return nil
}

func (l *linkClients) startWaiters() {
	l.waiters = map[string]<-chan resp.Value{}
	for _, node := range l.nodes {
		for _, group := range linkRegions {
			key := group + ":list:" + node
			l.waiters[key] = l.Async(node, "BLPOP", key, "0")
		}
	}
}

// wakeWaiters checks that every waiter is still waiting, and gets an element promptly.
func (l *linkClients) wakeWaiters() {
	var all sync.WaitGroup
	defer all.Wait()
	for key, got := range l.waiters {
		all.Go(func() {
			client := l.Client(l.nodes[0])
			defer client.Close()
			if err := replyError(client.Try("RPUSH", key, "job")); err != nil {
				l.t.Errorf("RPUSH %s: %v", key, err)
			}
			select {
			case v := <-got:
				if flatten(v) != key+" job" {
					l.t.Errorf("BLPOP %s = %q", key, flatten(v))
				}
			case <-time.After(slowReply):
				l.t.Errorf("BLPOP %s still waits", key)
			}
		})
	}
}

// finish stops the clients, and checks their waiters, locks and messages.
func (l *linkClients) finish() {
	l.wakeWaiters()
	client := l.Client(l.nodes[0])
	defer client.Close()
	var asks [][]string
	for _, node := range l.nodes {
		for _, group := range linkRegions {
			asks = append(asks, []string{"LOCK.INFO", group + ":lock:" + node})
		}
	}
	for i, info := range client.Pipeline(asks...) {
		if len(info.Elems) == 0 {
			l.t.Errorf("%s was lost: %s", asks[i][1], info.Str)
		}
	}
	l.stop()
	l.work.Wait()
	for node, s := range l.subscribers {
		got := s.Got()
		s.Close()
		slices.Sort(got)
		if len(slices.Compact(slices.Clone(got))) < len(got) {
			l.t.Errorf("the subscriber on %s got a message twice", node)
		}
		lost := slices.DeleteFunc(slices.Clone(l.published), func(m string) bool { _, ok := slices.BinarySearch(got, m); return ok })
		if len(lost) > 0 {
			l.t.Errorf("the subscriber on %s lacks %d of %d messages, the first being %q", node, len(lost), len(l.published), lost[0])
		}
	}
}
