package main

import (
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"phonond/cluster/config"
	"phonond/redisproto/feature"
)

// fiveVoters is a cluster whose groups keep their quorums with two nodes down.
var fiveVoters = operation{regions: topology(2, 2, 1), goal: config.GoalRegion, first: "east-1"}

// TestManualsRestartLoopTakesDownOneNodeAtATime runs the manual's command before each restart. Like systemctl, a
// restart returns before the node is back.
func TestManualsRestartLoopTakesDownOneNodeAtATime(t *testing.T) {
	manual, err := os.ReadFile("../../docs/operate/upgrades.md")
	if err != nil {
		t.Fatal(err)
	}
	loop := regexp.MustCompile(`(?m)^for node in .*\n +phononctl (.*) \|\| exit$`).FindSubmatch(manual)
	if loop == nil {
		t.Fatal("the manual has no restart loop")
	}
	withMatrixHarness(t, fiveVoters, func(s *matrixHarness) {
		var starting sync.WaitGroup
		defer starting.Wait()
		for _, node := range s.c.Names() {
			s.must(strings.Fields(strings.ReplaceAll(string(loop[1]), "$node", node))...)
			for _, other := range s.c.Names() {
				if n := s.c.Node(other); n == nil || len(n.Statuses()) == 0 {
					s.t.Fatalf("%s may be restarted while %s is down", node, other)
				}
			}
			s.exclusively(func() { s.c.Stop(node) })
			starting.Go(func() {
				time.Sleep(10 * time.Second)
				s.exclusively(func() { s.c.Start(node) })
			})
		}
	})
}

func TestManualsCommandsHoldAndFinishAnUpgrade(t *testing.T) {
	manual, err := os.ReadFile("../../docs/operate/upgrades.md")
	if err != nil {
		t.Fatal(err)
	}
	commands := regexp.MustCompile(`(?m)^phononctl (upgrade[^#\n]*)`).FindAllStringSubmatch(string(manual), -1)
	if len(commands) != 3 {
		t.Fatalf("the manual has the commands %q, want three", commands)
	}
	upgrading := fiveVoters
	upgrading.level = feature.Lowest
	withMatrixHarness(t, upgrading, func(s *matrixHarness) {
		hold := strings.Fields(commands[0][1])
		show := strings.Fields(commands[1][1])
		finish := strings.Fields(commands[2][1])
		s.must(hold...)
		time.Sleep(time.Minute)
		s.expect(exitOK, "can still be rolled back", show...)
		s.must(finish...)
		time.Sleep(time.Minute)
		s.expect(exitFailed, "too late", hold...)
	})
}

func TestManualNamesEveryFlagOfMayRestart(t *testing.T) {
	manual, err := os.ReadFile("../../docs/operate/upgrades.md")
	mustSucceed(t, err)
	new(app).mayRestart().Flags().VisitAll(func(f *pflag.Flag) {
		if !strings.Contains(string(manual), "--"+f.Name) {
			t.Errorf("the manual does not mention --%s", f.Name)
		}
	})
}

func TestMayRestartAllowsMoreNodesDownOnRequest(t *testing.T) {
	withMatrixHarness(t, fiveVoters, func(s *matrixHarness) {
		s.c.Node("west-2").Retire()
		s.expect(exitFailed, "west-2 is not ready: the node is stopping", "node", "may-restart", "west-1")
		s.crash("west-2")
		time.Sleep(5 * time.Second)
		s.expect(exitFailed, "no: 2 nodes would be down at once: west-2 is down", "node", "may-restart", "west-1")
		s.expect(exitFailed, `"phononctl node may-restart west-1 --max-down 2"`, "node", "may-restart", "west-1")
		s.expect(exitOK, "yes", "node", "may-restart", "west-1", "--max-down", "2")
		s.expect(exitUsage, "at least 1", "node", "may-restart", "west-1", "--max-down", "0")
		s.crash("west-1")
		time.Sleep(5 * time.Second)
		s.expect(exitOK, "yes", "node", "may-restart", "west-1")
		s.expect(exitFailed, "would lose quorum", "node", "may-restart", "east-2", "--max-down", "3")
		s.expect(exitOK, "region (not met)", "status")
	})
}
