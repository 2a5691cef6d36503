package e2e

import (
	"fmt"
	"testing"
	"time"

	"phonond/scripts/harness/proctest"
)

// Parameters of the counter workload in the failover tests.
const (
	clients = 32
	shared  = 8
	// steady is how many replies every client must get before and after each crash or stop.
	steady = 50
)

// TestLeaderCrashOnlyPausesClients kills and restarts a leader under load, PHONOND_ROUNDS times. Clients of the
// other nodes must see only a bounded pause, and no errors.
func TestLeaderCrashOnlyPausesClients(t *testing.T) {
	c := start(t, spreadKeys)
	var pauses, returns proctest.Latencies
	var total int64
	for round := range number(t, "PHONOND_ROUNDS", 3) {
		victim, led := chooseVictim(t, c, round)
		others := c.Others(victim)
		load := startLoad(t, fmt.Sprintf("kill%d", round), others)
		must(t, load.Progress(within(t, timeout), steady))

		slowdown := proctest.NewSlowdown(others...)
		killed := time.Now()
		must(t, victim.Kill())
		for _, group := range led {
			if _, err := others[0].Leader(within(t, timeout), group, victim); err != nil {
				t.Error(err)
			}
		}
		limit := slowdown.Stretch(pauseLimit)
		progress := load.Progress(within(t, timeout), steady)
		back := time.Now()
		must(t, victim.StartAndWait(within(t, timeout)))
		if progress == nil {
			progress = load.Progress(within(t, timeout), steady)
		}
		end := time.Now()
		if err := load.Stop(); err != nil {
			t.Fatalf("round %d, %s killed: a client of another node got an error: %v", round, victim.ID, err)
		}
		must(t, progress)
		if err := load.Check(victim.RESP); err != nil {
			t.Fatalf("round %d, %s killed: %v", round, victim.ID, err)
		}
		awaitConvergence(t, c)

		pause, onReturn := load.Pause(killed, back), load.Pause(back, end)
		pauses, returns, total = append(pauses, pause), append(returns, onReturn), total+load.Acked()
		t.Logf("round %d: killed %s, leader of %v: pause %v of at most %v, %v when it came back, %d increments",
			round, victim.ID, led, pause.Round(time.Millisecond), limit.Round(time.Millisecond), onReturn.Round(time.Millisecond), load.Acked())
		if pause >= limit {
			t.Errorf("round %d: a client waited %v, more than %v", round, pause, limit)
		}
	}
	t.Logf("longest pause of any client after a kill: %v", pauses)
	t.Logf("longest pause of any client when the node came back: %v", returns)
	t.Logf("%d increments, each applied exactly once", total)
}

// chooseVictim returns a leader and the groups that it leads. Successive rounds pick the leader of each
// region's group, and then a node that is made leader of all groups.
func chooseVictim(t *testing.T, c *proctest.Cluster, round int) (victim *proctest.Node, led []string) {
	t.Helper()
	groups, err := c.Nodes()[0].Groups()
	must(t, err)
	if round%3 < 2 {
		victim, err = c.Nodes()[0].Leader(within(t, timeout), c.Nodes()[2*(round%3)].Region, nil)
		must(t, err)
	} else {
		votes := map[string]int{}
		for _, g := range groups {
			for _, id := range g.Voters {
				votes[id]++
				if votes[id] == len(groups) {
					victim = c.Node(id)
				}
			}
		}
		if victim == nil {
			t.Fatalf("no node votes in all groups: %v", groups)
		}
		for _, g := range groups {
			must(t, victim.TakeLeadership(within(t, timeout), g.Name))
		}
	}
	groups, err = victim.Groups()
	must(t, err)
	for _, g := range groups {
		if g.Leader == victim.ID {
			led = append(led, g.Name)
		}
	}
	return victim, led
}

// TestSIGTERMTransfersLeadership stops leaders gracefully under load. Each must exit cleanly in time, and
// clients of the other nodes must see no errors.
func TestSIGTERMTransfersLeadership(t *testing.T) {
	const stopLimit = 10 * time.Second
	c := start(t, spreadKeys)
	var pauses, stops proctest.Latencies
	for round := range number(t, "PHONOND_ROUNDS", 3) {
		victim, led := chooseVictim(t, c, round)
		load := startLoad(t, fmt.Sprintf("stop%d", round), c.Others(victim))
		must(t, load.Progress(within(t, timeout), steady))

		slowdown := proctest.NewSlowdown(c.Others(victim)...)
		asked := time.Now()
		code, took, err := victim.Terminate(within(t, timeout))
		must(t, err)
		mostStop, mostPause := slowdown.Stretch(stopLimit), slowdown.Stretch(pauseLimit)
		progress := load.Progress(within(t, timeout), steady)
		end := time.Now()
		if err := load.Stop(); err != nil {
			t.Fatalf("round %d, %s stopped: a client of another node got an error: %v", round, victim.ID, err)
		}
		must(t, progress)
		must(t, load.Check(c.Others(victim)[0].RESP))
		pause := load.Pause(asked, end)
		pauses, stops = append(pauses, pause), append(stops, took)
		t.Logf("round %d: stopped %s, leader of %v: exit code %d after %v, pause %v",
			round, victim.ID, led, code, took.Round(time.Millisecond), pause.Round(time.Millisecond))
		if code != 0 || took > mostStop {
			t.Errorf("round %d: exit code %d after %v", round, code, took)
		}
		if pause >= mostPause {
			t.Errorf("round %d: a client waited %v, more than %v", round, pause, mostPause)
		}
		must(t, victim.StartAndWait(within(t, timeout)))
		awaitConvergence(t, c)
	}
	t.Logf("longest pause of any client when a node is stopped: %v", pauses)
	t.Logf("time to stop: %v", stops)
}
