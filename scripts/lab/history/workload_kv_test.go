package history

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"phonond/fsm"
	"phonond/redisproto/resp"
)

func newTestWorkload(o Options) *KVWorkload { return NewKVWorkload(rand.New(rand.NewPCG(1, 2)), o) }

func TestLockScriptSourcesMatchTheirSHA1(t *testing.T) {
	if shaOf(releaseText) != releaseSHA || shaOf(extendText) != extendSHA {
		t.Error("a lock script's source does not match its SHA1")
	}
}

// Every generated command is supported by a model, and each value is written only once.
func TestWorkloadGeneratesOnlyCheckableCommands(t *testing.T) {
	r := commandTable{fsm.DataCommands()}
	knows := map[bool]func([]string) bool{false: isValueCommand, true: isLockCommand}
	for _, kind := range Kinds() {
		c := newTestWorkload(Options{Kinds: []Kind{kind}}).Client(3)
		written := map[string]int{}
		for n := range 2000 {
			args := c.Next()
			op := Op{Args: args}
			p := &partition{ops: []*Op{&op}}
			if keys := r.keys(args); len(keys) == 0 || keys[0] != firstKey(args) || p.unsupported(knows[kind == Lock]) != nil {
				t.Fatalf("%s: command %v with keys %v is not supported by its model", kind, args, keys)
			}
			v := resp.OK
			if args[0] == "EVALSHA" {
				v = resp.Int(1)
			}
			c.observe(args, v, nil)
			for _, a := range args[2:] {
				if at, ok := written[a]; ok && at != n && strings.HasPrefix(a, "c3-") && args[0] != "EVALSHA" {
					t.Fatalf("%s: %v writes a value for the second time", kind, args)
				}
				written[a] = n
			}
		}
	}
}

// Each key is used by one client group only, for a limited number of operations.
func TestWorkloadLimitsClientsAndOperationsPerKey(t *testing.T) {
	w := newTestWorkload(Options{Name: "t", Share: 3, KeyOps: 20, LongOps: 50})
	users, uses := map[string]map[int]bool{}, map[string]int{}
	var clients []*KVClient
	for n := range 7 {
		clients = append(clients, w.Client(n))
	}
	pipelines := 0
	for range 500 {
		for n, c := range clients {
			step := c.nextBatch()
			if len(step) > 1 {
				pipelines++
			}
			if len(step) > maxPipeline {
				t.Fatalf("pipeline of %d commands exceeds maxPipeline", len(step))
			}
			for _, args := range step {
				k := c.used[firstKey(args)].name
				if users[k] == nil {
					users[k] = map[int]bool{}
				}
				users[k][n/3] = true
				uses[k]++
			}
		}
	}
	for k, clientGroups := range users {
		if most := 80; len(clientGroups) != 1 || uses[k] > most || !strings.Contains(k, "t:") {
			t.Errorf("key %s is used %d times by %d client groups, want at most 80 times by one", k, uses[k], len(clientGroups))
		}
	}
	if len(users) < 20 || pipelines < 250 {
		t.Errorf("workload is too uniform: %d keys, %d pipelines", len(users), pipelines)
	}
}

// A key is retired after too many unknown outcomes, because they make its history expensive to check.
func TestWorkloadRetiresKeyAfterTooManyUnknownOutcomes(t *testing.T) {
	for _, kind := range Kinds() {
		w := newTestWorkload(Options{Kinds: []Kind{kind}, MaxUnknown: 2, Pipeline: -1})
		c, uses := w.Client(0), map[string]int{}
		for range 500 {
			args := c.nextBatch()[0]
			uses[c.used[firstKey(args)].name]++
			c.observe(args, resp.Value{}, errors.New("broken"))
		}
		for k, n := range uses {
			if n > 2 {
				t.Errorf("key %s was used %d times, want at most 2", k, n)
			}
		}
	}
}

// A seed determines the commands of a single client; with several, timing decides which ones share a key.
func TestWorkloadIsDeterministicPerSeed(t *testing.T) {
	work := func() string {
		c := newTestWorkload(Options{}).Client(2)
		var steps []string
		for range 200 {
			steps = append(steps, fmt.Sprint(c.nextBatch()))
		}
		return strings.Join(steps, "\n")
	}
	first := work()
	if again := work(); again != first {
		t.Error("the same seed led to different commands")
	}
}

// The client extends and releases a lock with its own token, and sends a script's source after NOSCRIPT.
func TestWorkloadExtendsAndReleasesLocksWithOwnToken(t *testing.T) {
	c := newTestWorkload(Options{Kinds: []Kind{Lock}}).Client(0)
	var held []string
	did := map[lockAction]int{}
	text := 0
	for range 3000 {
		args := c.Next()
		call, _ := parseLock(args)
		did[call.action]++
		v := resp.Null
		switch call.action {
		case setNX:
			held, v = append(held, call.owner), resp.OK
		case release, extend, replace:
			if !slices.Contains(held, call.owner) {
				t.Fatalf("%v uses a token that the client never acquired", args)
			}
			v = resp.ErrNoScript
			if args[0] == "EVAL" {
				text++
				v = resp.Int(1)
			}
		}
		c.observe(args, v, nil)
	}
	for a := setNX; a <= getTTL; a++ {
		if did[a] < 50 {
			t.Errorf("lock action %d occurred %d times, want at least 50", a, did[a])
		}
	}
	if text < 50 {
		t.Errorf("the script source was sent %d times, want at least 50", text)
	}
}
