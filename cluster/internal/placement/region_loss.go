package placement

import (
	"slices"
	"strings"
)

// MeetsEveryQuorum reports whether every quorum of a group contains one of the replicas in reached. Those in changing
// may or may not vote, whatever voters says, so the quorums of all those configurations count.
func MeetsEveryQuorum(reached, voters, changing []string) bool {
	here, elsewhere := 0, 0
	for _, name := range slices.Compact(slices.Sorted(slices.Values(slices.Concat(voters, changing)))) {
		if !slices.Contains(reached, name) {
			elsewhere++
		} else if !slices.Contains(changing, name) {
			here++
		}
	}
	return here > 0 && elsewhere < quorum(here+elsewhere)
}

// lossCost is what the loss of a region does to a group. Higher is worse.
type lossCost int

const (
	survives lossCost = iota
	stops
	losesWrites
	losesAll
)

var lossTexts = [...]string{
	survives:    "all keys stay available",
	stops:       `keys are unavailable until "phononctl recover", which loses nothing`,
	losesWrites: `keys are unavailable until "phononctl recover", which can lose writes and revokes locks`,
	losesAll:    "all data is gone, except for backups",
}

// RegionLoss says in one line what the loss of each region does, while the nodes in down stay down. ownsKeys selects
// the groups that matter.
func (p Placement) RegionLoss(ownsKeys func(group string) bool, down ...string) string {
	var regions [len(lossTexts)][]string
	seen := map[string]bool{}
	for _, n := range p.nodes {
		if !seen[n.Region] {
			seen[n.Region] = true
			cost := p.costOfLosing(p.nodesIn(n.Region), down, ownsKeys)
			regions[cost] = append(regions[cost], n.Region)
		}
	}
	var clauses []string
	for cost, names := range slices.Backward(regions[:]) {
		slices.Sort(names)
		if len(names) > 0 {
			clauses = append(clauses, strings.Join(names, " or ")+": "+lossTexts[cost])
		}
	}
	return strings.Join(clauses, "; ")
}

func (p Placement) costOfLosing(lost, down []string, ownsKeys func(group string) bool) (worst lossCost) {
	except := func(nodes, gone []string) []string {
		return slices.DeleteFunc(slices.Clone(nodes), func(id string) bool { return slices.Contains(gone, id) })
	}
	system := survives
	for _, g := range p.Groups {
		cost := losesAll
		switch voters := except(g.Voters, slices.Concat(lost, down)); {
		case len(voters) >= quorum(len(g.Voters)):
			cost = survives
		case MeetsEveryQuorum(voters, g.Voters, nil):
			cost = stops
		case len(except(slices.Concat(g.Voters, g.Learners), lost)) > 0:
			cost = losesWrites
		}
		if g.Name == System {
			system = cost
		} else if ownsKeys(g.Name) {
			worst = max(worst, cost)
		}
	}
	if worst == survives {
		return survives
	}
	return max(worst, system) // no recovery proves more than that of the system group
}
