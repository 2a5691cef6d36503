package integration

import (
	"context"
	"errors"
	"os"
	"reflect"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/client"
)

// Rows of the table of users in docs/operate/users.md.
const (
	application = "an application"
	lockClient  = "a lock client"
)

// manualRules returns the rules that docs/operate/users.md gives a role, without the password.
func manualRules(t *testing.T, role string) string {
	t.Helper()
	manual, err := os.ReadFile("../../../docs/operate/users.md")
	row := regexp.MustCompile(`\| ` + role + " \\| `on >PASSWORD (.*)`").FindSubmatch(manual)
	if row == nil {
		t.Fatalf("docs/operate/users.md has no rules for %s: %v", role, err)
	}
	return strings.ReplaceAll(string(row[1]), `\|`, "|")
}

// rulesByTest holds the rules of the Go client's user, by the name of the test that runs with them.
var rulesByTest sync.Map

// asUserOf runs a test. If rulesByTest restricts its user, it creates that user, and checks that nothing was denied.
func (c *Cluster) asUserOf(t *testing.T, test func(t *testing.T, c *Cluster)) {
	rules, restricted := rulesByTest.Load(t.Name())
	if !restricted {
		test(t, c)
		return
	}
	operator := c.Client(c.Names()[0])
	c.WaitLevel(operator)
	c.appUser = "app"
	operator.MustDo(append([]string{"ACL", "SETUSER", c.appUser, "on", ">" + password}, strings.Fields(rules.(string))...)...)
	operator.Close()
	test(t, c)
	for _, node := range c.Names() {
		operator := c.Client(node)
		if log := operator.Do("ACL", "LOG"); log.IsError() || len(log.Elems) > 0 {
			t.Errorf("ACL LOG of %s: %v", node, log)
		}
		operator.Close()
	}
}

// runAs runs tests with a user of the manual. names replaces the manual's prefix in its patterns.
func runAs(t *testing.T, role, names string, tests ...func(*testing.T)) {
	rules := strings.NewReplacer("app:", names, "jobs:", names).Replace(manualRules(t, role))
	for _, test := range tests {
		function := runtime.FuncForPC(reflect.ValueOf(test).Pointer()).Name()
		t.Run(function[strings.LastIndex(function, ".")+1:], func(t *testing.T) {
			rulesByTest.Store(t.Name(), rules)
			test(t)
		})
	}
}

// testNames matches the first character of the names that the client's tests use. Like a prefix, it matches neither the
// keys that start with phonon_ nor the channels of sessions.
const testNames = "[^p_]"

func TestLockTestsPassAsTheManualsLockClient(t *testing.T) {
	t.Parallel()
	runAs(t, lockClient, testNames, TestGoClientLockLifecycle, TestHolderNoticesLossBeforeLockIsRegranted,
		TestForcedReleaseIsNoticedBeforeTheNextHeartbeat, TestNextCandidateLeadsWhenTheLeaderCloses)
}

//test:long
func TestClientTestsPassAsTheManualsApplication(t *testing.T) {
	t.Parallel()
	runAs(t, application, testNames,
		TestGoClientLockLifecycle, TestForcedReleaseIsNoticedBeforeTheNextHeartbeat,
		TestNextCandidateLeadsWhenTheLeaderCloses, TestProcessWithAReferenceCancelsAWaitAndCloses,
		TestReleaseWithoutCallbackKeepsDataForNextCallback, TestCleanupCallbackIsRetriedAfterSessionLoss,
		TestCacheEvictsByLRUAndExpiry, TestCacheReportsStoreAndDecodeErrors, TestCacheCloseWaitsForRunningStoreCallbacks,
		TestCheckpointsMakeChangesSafeWithoutStoringThem, TestBadRecordBecomesDeadLetterAndStopsNoOthers,
		TestFlushWaitsForSlowDatabase, TestHotRecordIsStoredWithinHardTimeout, TestFlushesDuringAnOutageCoalesce,
		TestClosedCacheLeavesRecordsToItsSuccessor, TestAggregatorStoresRowsAndSetsRejectedOnesAside)
}

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestForcedReleaseIsNoticedBeforeTheNextHeartbeat(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		cl, p := c.openProcess(client.ProcessOptions{TTL: time.Hour})
		defer cl.Close()
		operator := c.Client("east-1")
		defer operator.Close()
		for range 2 { // the heartbeat that follows the subscription could notice the first
			l, err := p.Lock(t.Context(), "job", client.LockOptions{})
			mustSucceed(t, err)
			operator.MustDo("LOCK.FORCE", "job", strconv.FormatUint(l.Token(), 10))
			forced := time.Now()
			<-l.Context().Done()
			if took := time.Since(forced); took > time.Second {
				t.Errorf("the holder noticed after %v", took)
			}
		}
	}, oneNode)
}

func TestNextCandidateLeadsWhenTheLeaderCloses(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		for _, address := range []string{"first", "second"} {
			cl, p := c.openProcess(client.ProcessOptions{TTL: time.Hour})
			defer cl.Close()
			_, err := p.TryLock(t.Context(), "leader", client.LockOptions{Meta: address})
			mustSucceed(t, err)
			if l, err := cl.Admin().Lock(t.Context(), "leader"); err != nil || l.Holders[0].Meta != address {
				t.Errorf("the leader is %+v, %v; want %s", l, err, address)
			}
			mustSucceed(t, p.Close(t.Context()))
		}
	}, oneNode)
}

func TestProcessWithAReferenceCancelsAWaitAndCloses(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		ctx := t.Context()
		cl, p := c.openProcess(client.ProcessOptions{TTL: 3 * time.Second})
		defer cl.Close()
		_, err := p.Reference(ctx, "phonon_doc") // no pattern of an application matches the keys that belong to it
		mustSucceed(t, err)
		l, err := p.Lock(ctx, "job", client.LockOptions{})
		mustSucceed(t, err)
		if _, err := p.Lock(shortContext(t), "job", client.LockOptions{}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a second Lock = %v", err)
		}
		time.Sleep(10 * time.Second) // several TTLs, in which heartbeats look for a late grant
		mustSucceed(t, context.Cause(l.Context()))
		mustSucceed(t, p.Close(ctx))
		if n, err := cl.Do(ctx, "EXISTS", "job"); n != int64(0) {
			t.Errorf("EXISTS of the lock after Close = %v, %v", n, err)
		}
	}, oneNode)
}

func TestAggregatorStoresRowsAndSetsRejectedOnesAside(t *testing.T) {
	t.Parallel()
	type views struct {
		N int64 `aggregate:"n,sum"`
	}
	withCluster(t, func(t *testing.T, c *Cluster) {
		ctx := t.Context()
		cl, _ := c.openProcess(client.ProcessOptions{})
		defer cl.Close()
		var stored atomic.Int64
		store := func(_ context.Context, _ string, rows []client.Row[string, views]) error {
			if slices.ContainsFunc(rows, func(r client.Row[string, views]) bool { return r.Key == "bad" }) {
				return client.Permanent(errDatabase)
			}
			for _, r := range rows {
				stored.Add(r.Values.N)
			}
			return nil
		}
		options := client.AggregatorOptions[string, views]{StoreOnce: store, OnError: func(error) {}}
		a, err := client.NewAggregator(ctx, cl, "views", options)
		mustSucceed(t, err)
		for i, key := range []string{"home", "bad", "home"} {
			mustSucceed(t, a.AddFrom(ctx, "log", client.Offset(int64(i+1)), key, views{N: 1}))
		}
		mustSucceed(t, a.Flush(ctx))
		position, err := a.Position(ctx, "log")
		mustSucceed(t, errors.Join(err, a.Close(ctx)))
		info, err := cl.Admin().Aggregator(ctx, "views")
		if err != nil || stored.Load() != 2 || info.DeadLetters != 1 || position != client.Offset(3) {
			t.Errorf("stored %d events up to %v; %+v, %v", stored.Load(), position, info, err)
		}
	}, oneNode)
}
