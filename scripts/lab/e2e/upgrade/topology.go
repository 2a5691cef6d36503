package upgrade

import (
	"fmt"
	"slices"
	"strings"

	"phonond/scripts/harness/proctest"
)

// topology is the layout of a cluster that is upgraded.
type topology struct {
	name    string
	regions []proctest.Region
	witness string // the witness region, if any; the survival goal is then "region"
	hold    bool   // delay the new feature level (PHONON.UPGRADE HOLD), and downgrade a node after all are upgraded

	mirrorPrefix string // the prefix of the mirror's copies
}

var topologies = []topology{
	// With a single region all keys are in one group, so that commands on several keys can be executed.
	{name: "3", regions: []proctest.Region{{Name: "east", Nodes: 3}}, hold: true},
	{name: "2+2", regions: []proctest.Region{{Name: "east", Nodes: 2}, {Name: "west", Nodes: 2}}, mirrorPrefix: "live:"},
	{
		name:    "2+2+1",
		regions: []proctest.Region{{Name: "east", Nodes: 2}, {Name: "west", Nodes: 2}, {Name: "witness", Nodes: 1}},
		witness: "witness",
	},
}

// selectTopologies returns the topology with a name, or all if the name is empty.
func selectTopologies(name string) ([]topology, error) {
	if name == "" {
		return topologies, nil
	}
	i := slices.IndexFunc(topologies, func(t topology) bool { return t.name == name })
	if i < 0 {
		return nil, fmt.Errorf("there is no topology %q; -help lists them", name)
	}
	return topologies[i : i+1], nil
}

// groups returns the names of the groups that store keys.
func (t topology) groups() (names []string) {
	for _, r := range t.regions {
		if r.Name != t.witness {
			names = append(names, r.Name)
		}
	}
	return names
}

// prefixOf returns a prefix whose keys are placed in a group.
func prefixOf(group string) string { return "in-" + group + ":" }

// config returns the nodes' settings. Snapshots are frequent, so that nodes of both versions write and read some.
func (t topology) config() string {
	var b strings.Builder
	b.WriteString("snapshot:\n  entries: 1000\nplacement_rules:\n")
	for _, group := range t.groups() {
		fmt.Fprintf(&b, "  %q: %s\n", prefixOf(group), group)
	}
	if t.witness != "" {
		fmt.Fprintf(&b, "survival_goal: region\nwitness_regions: [%s]\n", t.witness)
	}
	return b.String()
}
