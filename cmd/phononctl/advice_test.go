package main

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/test/clustertest"
)

// adviceCase is a state in which a command suggests another.
type adviceCase struct {
	cluster operation
	prepare func(*matrixHarness)
	asks    string // the command whose output has the advice
	advice  string // all of the suggested command; a word in capitals is a placeholder
	run     string // the command with its placeholders filled in, if it has any
}

var (
	threeNodes = operation{
		regions: []clustertest.Region{{Name: "east", Nodes: 2}, {Name: "west", Nodes: 1}},
		goal:    config.GoalNode,
		first:   "east-1",
	}
	sixNodes = operation{
		regions: []clustertest.Region{{Name: "east", Nodes: 3}, {Name: "west", Nodes: 3}},
		goal:    config.GoalNode,
		first:   "east-1",
	}
)

func down(nodes ...string) func(*matrixHarness) {
	return func(s *matrixHarness) {
		for _, node := range nodes {
			s.crash(node)
		}
		time.Sleep(10 * time.Second)
	}
}

func restartEastAlone(s *matrixHarness) {
	down("west-1", "east-1", "east-2")(s)
	s.c.Start("east-1")
	s.c.Start("east-2")
	time.Sleep(10 * time.Second)
}

func ran(commands ...string) func(*matrixHarness) {
	return func(s *matrixHarness) {
		for _, command := range commands {
			s.must(strings.Fields(command)...)
			time.Sleep(10 * time.Second)
		}
	}
}

// failRecord makes a dead letter.
func failRecord(s *matrixHarness) {
	c := s.c.Client("east-1")
	defer c.Close()
	session := c.Do("SESSION.OPEN", "3600000").Str
	c.Do("REF.ACQUIRE", "views", "worker", "SESSION", session)
	c.Do("REF.MERGE", "views", "worker", "", "payload", "MAXAGE", "3600000", "NOCLAIM")
	token := c.Do("REF.CLAIM", "views", "worker", "SESSION", session).Elems[2].Int
	c.Do("REF.FAIL", "views", strconv.FormatInt(token, 10), "timeout", "MAXATTEMPTS", "1")
}

// refuseGuard makes a worker fail to store an aggregator, whose database another cluster has written.
func refuseGuard(s *matrixHarness) {
	c := s.c.Client("east-1")
	defer c.Close()
	session := c.Do("SESSION.OPEN", "3600000").Str
	c.Do("AGG.DECLARE", "views", "n", "sum", "CONFIRM")
	claim := c.Do("AGG.CLAIM", "views", "worker", "SESSION", session, "EVERY", "1", "FIELDS", "1", "n")
	token := strconv.FormatInt(claim.Elems[3].Int, 10)
	c.Do("REF.FAIL", "views", token, c.Do("AGG.CHECK", "views", strconv.Itoa(1<<62), token).Str)
}

var withWitness = operation{regions: topology(2, 2, 1), goal: config.GoalNode, first: "east-1"}

var adviceCases = []adviceCase{
	{cluster: threeNodes, prepare: restartEastAlone, asks: "status", advice: "node proceed"},
	{cluster: threeNodes, prepare: ran("node pause"), asks: "status", advice: "node resume"},
	{cluster: threeNodes, prepare: ran("transfer-leader east west-1"), asks: "status", advice: "transfer-leader east"},
	{cluster: threeNodes, prepare: failRecord, asks: "status", advice: "records retry --all"},
	{
		cluster: threeNodes,
		prepare: refuseGuard,
		asks:    "records show views",
		advice:  "records resolve views --replay",
		run:     "records resolve views --replay --yes",
	},
	{
		cluster: threeNodes,
		prepare: ran("place --rate 1kb"),
		asks:    "place jobs: west --dry-run",
		advice:  "place --rate",
		run:     "place --rate unlimited",
	},
	{cluster: sixNodes, asks: "region remove east", advice: "region primary NAME", run: "region primary west"},
	{cluster: threeNodes, asks: "node remove east-2", advice: "node leave east-2 --force"},
	{cluster: threeNodes, prepare: down("east-2"), asks: "node leave east-2", advice: "node remove east-2 --force"},
	{cluster: threeNodes, prepare: down("east-2"), asks: "status", advice: "node remove east-2 --force"},
	{cluster: sixNodes, asks: "node remove west-2", advice: "node leave west-2"},
	{cluster: sixNodes, prepare: down("west-2"), asks: "node leave west-2", advice: "node remove west-2"},
	{cluster: sixNodes, prepare: down("west-2"), asks: "status", advice: "node remove west-2"},
	{cluster: fiveVoters, asks: "node leave west-2", advice: "survive node"},
	{cluster: fiveVoters, prepare: down("west-2"), asks: "node remove west-2", advice: "survive node"},
	{
		cluster: fiveVoters,
		prepare: down("west-2"),
		asks:    "node may-restart west-1",
		advice:  "node may-restart west-1 --max-down 2",
	},
	{cluster: withWitness, prepare: ran("region witness north"), asks: "region primary north", advice: "region add north"},
	{
		cluster: withWitness,
		prepare: ran("region witness north"),
		asks:    "region remove north",
		advice:  "node leave north-1",
	},
}

func TestAdviceSucceedsInTheStateThatSuggestsIt(t *testing.T) {
	for _, tt := range adviceCases {
		t.Run(tt.asks+"/"+tt.advice, func(t *testing.T) {
			t.Parallel()
			withMatrixHarness(t, tt.cluster, func(s *matrixHarness) {
				if tt.prepare != nil {
					tt.prepare(s)
				}
				_, stdout, stderr := s.phononctl(s.t.Context(), append(strings.Fields(tt.asks), "-o", "wide")...)
				_, rest, found := strings.Cut(stdout+stderr, "phononctl "+tt.advice)
				if !found || strings.HasPrefix(rest, " --") {
					s.t.Fatalf("the output does not suggest exactly %q:\n%s%s", tt.advice, stdout, stderr)
				}
				if tt.run != "" {
					s.must(strings.Fields(tt.run)...)
				} else {
					s.must(strings.Fields(tt.advice)...)
				}
			})
		})
	}
}

// The cluster can remove neither node, because the others could not meet its goal.
func TestStatusSuggestsNothingThatIsRefusedDuringARegionsOutage(t *testing.T) {
	t.Parallel()
	withMatrixHarness(t, fiveVoters, func(s *matrixHarness) {
		down("west-1", "west-2")(s)
		if status := s.status(); !warns(status, "west-1 is down") || warns(status, "phononctl node remove") {
			s.t.Errorf("warnings: %q", status.Warnings)
		}
	})
}

func TestStatusSuggestsReplacingALostMachine(t *testing.T) {
	t.Parallel()
	withMatrixHarness(t, threeNodes, func(s *matrixHarness) {
		down("east-2")(s)
		if status := s.status(); !warns(status, `east-2 is down.*on a new machine .see "Replace a machine"`) {
			s.t.Errorf("warnings: %q", status.Warnings)
		}
	})
}

// inspections are the suggested commands that change nothing. Operators run them when something is wrong.
var inspections = []string{
	"status", "members", "groups", "regions", "locks", "place --list", "clock", "clock set --dry-run",
	"references --pending",
	"records", "records --failing", "records --state dead", "records list views", "records show views",
	"records show views --payload", "records --state open --type aggregator",
	"node may-restart west-2", "help lock", "lock info key",
}

func TestSuggestedInspectionsWorkWhileANodeIsDown(t *testing.T) {
	t.Parallel()
	withMatrixHarness(t, fiveVoters, func(s *matrixHarness) {
		failRecord(s)
		s.do("LOCK.ACQUIRE", "key", "owner", "3600000")
		down("west-2")(s)
		for _, command := range inspections {
			s.must(strings.Fields(command)...)
		}
	})
}
