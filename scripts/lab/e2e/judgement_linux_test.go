package e2e

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"phonond/scripts/harness/proctest"
)

// TestEveryReportSaysTheSame: the disk of one of three nodes is full, and another node stops. Before, the status says that no
// other node may stop. Afterwards the status, the probes, the metric and the console say that the group cannot be written.
func TestEveryReportSaysTheSame(t *testing.T) {
	if !mountable(t) {
		return
	}
	const region = "us-east-1"
	c := smallDisks(t)
	for _, n := range c.Nodes() {
		well(t, n)
		until(t, n.ID+" to be ready", func() error { return probe(n, "/readyz") })
	}
	leader, err := c.Nodes()[0].Leader(within(t, patience), region, nil)
	must(t, err)
	full, stops := c.Others(leader)[0], c.Others(leader)[1]

	promptly := func(what string, cond func() error) {
		t.Helper()
		pace, began := proctest.NewPace(leader), time.Now()
		until(t, what, cond)
		if took, limit := time.Since(began), pace.Stretch(10*time.Second); took > limit {
			t.Errorf("%s took %v, more than %v", what, took, limit)
		}
	}
	fillDisk(t, full)
	promptly("the status to say that two nodes must not stop", func() error {
		healthy, group, err := judged(leader, region)
		if err == nil && (!healthy || !strings.Contains(group, "needed "+leader.ID) || !strings.Contains(group, "needed "+stops.ID) || strings.Contains(group, "needed "+full.ID)) {
			err = fmt.Errorf("healthy %v, %s", healthy, group)
		}
		return err
	})
	promptly("the full node to be unready", func() error { return fails(full, "/readyz", "has a disk that is") })
	must(t, probe(stops, "/readyz"))

	must(t, stops.Kill())
	for _, n := range []*proctest.Node{leader, full} {
		promptly("all reports of "+n.ID, func() error {
			healthy, group, err := judged(n, region)
			if err == nil && (healthy || !strings.Contains(group, "readable 1 writable 0")) {
				err = fmt.Errorf("healthy %v, %s", healthy, group)
			}
			page, text := get(t, n, "/")
			if page != http.StatusOK || !strings.Contains(text, "cannot be written</span>") || strings.Contains(text, "all groups are served") {
				err = errors.Join(err, fmt.Errorf("the console says: %.2000s", text))
			}
			return errors.Join(err, fails(n, "/readyz?group="+region, "cannot be written"))
		})
	}
	promptly("the metric", func() error {
		writable := 0.0
		for _, n := range []*proctest.Node{leader, full} {
			page := scrape(t, n)
			writable += page.sum(fmt.Sprintf("phonond_group_writable{group=%q}", region))
		}
		if writable != 0 {
			return fmt.Errorf("%v leaders say that the group can be written", writable)
		}
		return nil
	})
	must(t, probe(leader, "/readyz")) // the others are in trouble, which it cannot cure
	must(t, probe(leader, "/servez")) // it answers reads
	eventually(t, leader, "MISCONF", "SET", "k", "v")
}

// judged returns whether the cluster is healthy, and what is said of a group.
func judged(n *proctest.Node, name string) (healthy bool, group string, err error) {
	v, err := n.Ask("PHONON.STATUS")
	if err != nil {
		return false, "", err
	}
	for _, g := range v.Field("health").Elems {
		if g.Field("group").Str != name {
			continue
		}
		group = fmt.Sprintf("readable %d writable %d %s", g.Field("readable").Int, g.Field("writable").Int, g.Field("why").Str)
		for _, need := range g.Field("needed").Elems {
			group += "; needed " + need.Field("node").Str
		}
	}
	return v.Field("healthy").Int == 1, group, nil
}

// fails returns an error unless a probe fails for a reason with the given words.
func fails(n *proctest.Node, path, why string) error {
	if err := probe(n, path); err == nil || !strings.Contains(err.Error(), why) {
		return fmt.Errorf("%s of %s: %v, not %s", path, n.ID, err, why)
	}
	return nil
}
