package provision

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"phonond/cluster/config"
)

const survivalGoal = "survival_goal"

// layout returns the settings that decide what the loss of a region costs. Invalid ones are left to [checkNodes].
func (p *plan) layout() *config.Config {
	var args []string
	for _, s := range config.Settings() {
		keys := []string{survivalGoal, "witness_regions", "default_placement", "placement_rules"}
		if value := p.Settings[s.Key]; value != "" && slices.Contains(keys, s.Key) {
			args = append(args, "--"+s.Flag()+"="+value)
		}
	}
	c, _ := config.Load(args, nil)
	for _, region := range p.regions() {
		r := config.Region{Name: region}
		for _, n := range p.Nodes {
			if n.Region == region {
				r.Hosts = append(r.Hosts, n.ID)
			}
		}
		c.Regions = append(c.Regions, r)
	}
	return c
}

// chooseGoal gives a new cluster the survival goal region, unless it has a goal, if a tie-breaking region makes that
// possible: a witness, or a third region of one node. Nobody adds such a region for anything else.
func (p *plan) chooseGoal() {
	c := p.layout()
	breaksTies := func(r config.Region) bool { return len(r.Hosts) == 1 || slices.Contains(c.WitnessRegions, r.Name) }
	if p.Settings[survivalGoal] != "" || !slices.ContainsFunc(c.Regions, breaksTies) {
		return
	}
	c.SurvivalGoal = config.GoalRegion
	if _, err := c.RegionLoss(); err == nil {
		p.store(survivalGoal, config.GoalRegion)
	}
}

// describeGoals prints what the loss of each region does, and what the other survival goal would change.
func (p *plan) describeGoals(w io.Writer, mayBeRunning bool) {
	c := p.layout()
	describe := func(loss string) string { return "  " + strings.ReplaceAll(loss, "; ", "\n  ") }
	loss, _ := c.RegionLoss() // the nodes have been checked
	fmt.Fprintf(w, "With the survival goal %s, if this region is lost:\n%s\n", c.SurvivalGoal, describe(loss))

	other, price := config.GoalRegion, ", where every write waits for a second region"
	if c.SurvivalGoal == config.GoalRegion {
		other, price = config.GoalNode, ", where a region with two or more nodes writes on its own"
	}
	c.SurvivalGoal = other
	if loss, err := c.RegionLoss(); err == nil {
		fmt.Fprintf(w, "With --set %s=%s%s:\n%s\n", survivalGoal, other, price, describe(loss))
	}
	if mayBeRunning {
		fmt.Fprintln(w, `That is for a new cluster. "phononctl status" shows the goal of a running one, and "phononctl survive" changes it.`)
	}
}
