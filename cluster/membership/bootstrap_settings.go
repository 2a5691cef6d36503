package membership

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"phonond/cluster/placement"
)

// planMark returns a hash that is equal on all nodes that would make the same cluster.
func (m *Membership) planMark() string {
	c := m.Config
	// Nodes of release 0.1.0 always spread keys, and have no Default in their hash. So leave it out
	// where they would make the same cluster: if keys are spread, or only one region can have keys.
	var byDefault placement.Default
	if c.DefaultPlacement != placement.DefaultSpread && len(c.Homes()) > 1 {
		byDefault = placement.DefaultPrimary
	}
	b, err := json.Marshal(struct {
		Name, Regions, Witnesses, Goal, Rules, Mirrors any
		Default                                        placement.Default `json:",omitempty"`
		Users                                          map[string]string `json:",omitempty"`
	}{c.Cluster.Name, c.Regions, c.WitnessRegions, c.SurvivalGoal, c.PlacementRules, c.Mirror.Regions(), byDefault, m.Users})
	if err != nil {
		panic(err) // this type can always be encoded
	}
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:8])
}

// planned returns the text of the settings in planMark, by name.
func (m *Membership) planned() map[string]string {
	c := m.Config
	return map[string]string{
		"cluster.name":      c.Cluster.Name,
		"regions":           fmt.Sprint(c.Regions),
		"witness_regions":   cmp.Or(strings.Join(slices.Sorted(slices.Values(c.WitnessRegions)), ", "), "nothing"),
		"survival_goal":     string(c.SurvivalGoal),
		"default_placement": string(cmp.Or(c.DefaultPlacement, placement.DefaultPrimary)),
		"placement_rules":   cmp.Or(c.PlacementRules.Sorted().String(), "nothing"),
		"mirror":            fmt.Sprint(c.Mirror.Regions()),
		"resp.users_file":   usersMark(m.Users),
	}
}

// differences lists the settings in which two nodes differ. A node of release 0.1.0 does not send its
// settings: then all names are listed.
func differences(a, b hello) string {
	var list []string
	for _, name := range slices.Sorted(maps.Keys(b.Settings)) {
		switch here, told := a.Settings[name]; {
		case !told:
			list = append(list, name)
		case here != b.Settings[name]:
			list = append(list, fmt.Sprintf("%s (%s on %s, %s on %s)", name, here, a.Node.ID, b.Settings[name], b.Node.ID))
		}
	}
	return strings.Join(list, ", ")
}

// usersMark names users and their rules in a text that may be shown.
func usersMark(users map[string]string) string {
	if len(users) == 0 {
		return "nothing"
	}
	text, _ := json.Marshal(users) // of texts, which never fails
	sum := sha256.Sum256(text)
	return fmt.Sprintf("%d users, %x", len(users), sum[:4])
}
