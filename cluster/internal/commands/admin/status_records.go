package admin

import (
	"fmt"
	"time"

	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/peer/rpc"
)

// lateCompletion is how long a completion may wait before status warns. The alert PhonondCompletionLate has the
// same threshold.
const lateCompletion = 5 * time.Minute

// lateWorker is how long an aggregator's rows may wait without a storing worker before status warns. A deployment
// restarts its workers sooner.
const lateWorker = time.Minute

// recordCounts is what a leader reports about the records of its group.
type recordCounts struct {
	DeadLetters, Failing int
	Mismatched           int // among Failing
	OldestCompletion     time.Duration
	OldestUnattended     time.Duration
}

// localRecords returns the counts of the groups that this node leads.
func (c *Commands) localRecords() map[string]recordCounts {
	counts := map[string]recordCounts{}
	for name, g := range c.Groups.All() {
		if g.IsLeader() {
			s, _ := g.Counts()
			counts[name] = recordCounts{
				DeadLetters:      s.DeadLetters,
				Failing:          s.Failing,
				Mismatched:       s.Mismatched,
				OldestCompletion: time.Duration(s.OldestCompletion) * time.Millisecond,
				OldestUnattended: time.Duration(s.OldestUnattended) * time.Millisecond,
			}
		}
	}
	return counts
}

// queryRecords returns the counts by node and group. It asks the nodes directly: a read through the router would
// delay the status while a group has no leader.
func (c *Commands) queryRecords() map[string]map[string]recordCounts {
	return rpc.CallAllJSON[map[string]recordCounts](c.Peers, "records", nil)
}

// recordWarnings reports records that are not being stored. It names no resources, which the user may not be
// allowed to read. A group without a reachable leader is not counted, and has a warning of its own.
func recordWarnings(groups []health.GroupView, replies map[string]map[string]recordCounts) (list []string) {
	var all recordCounts
	for _, g := range groups {
		n := replies[g.Leader][g.Name]
		all.DeadLetters += n.DeadLetters
		all.Failing += n.Failing
		all.Mismatched += n.Mismatched
		all.OldestCompletion = max(all.OldestCompletion, n.OldestCompletion)
		all.OldestUnattended = max(all.OldestUnattended, n.OldestUnattended)
	}

	count := func(n int, noun string) string {
		if n != 1 {
			noun += "s"
		}
		return fmt.Sprint(n, " ", noun)
	}
	if all.DeadLetters > 0 {
		list = append(list, fmt.Sprintf(`%s will not be stored until retried: "phononctl records --state dead" shows the errors; `+
			`after fixing their cause, run "phononctl records retry --all", but check your database first: `+
			`a retried record is stored after newer ones, and twice if a failed attempt has committed`,
			count(all.DeadLetters, "dead letter")))
	}
	if all.Mismatched > 0 {
		list = append(list, fmt.Sprintf(`a mismatch holds up %s: a worker's database, table or source is not the one `+
			`that the cluster knows; "phononctl records --failing" shows the errors, which name the cure`,
			count(all.Mismatched, "resource")))
	}
	if all.Failing > all.Mismatched {
		list = append(list, fmt.Sprintf(
			`storing the records of %s has failed: "phononctl records --failing" shows the errors`,
			count(all.Failing-all.Mismatched, "resource")))
	}
	if all.OldestCompletion > lateCompletion {
		list = append(list, fmt.Sprintf(`a completion has waited %v to be stored: "phononctl records" lists the oldest records first; `+
			`one that stays ready needs a running worker of its type`, all.OldestCompletion.Round(time.Second)))
	}
	if all.OldestUnattended > lateWorker {
		list = append(list, fmt.Sprintf(`no worker stores an aggregator whose rows have waited %v: start one; `+
			`"phononctl records --state open --type aggregator" lists the oldest rows first`,
			all.OldestUnattended.Round(time.Second)))
	}
	return list
}
