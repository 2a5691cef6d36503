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

// settingsHash returns a hash that is equal on all nodes that would bootstrap the same cluster.
func (m *Membership) settingsHash() string {
	c := m.Config
	// Release 0.1.0 always spreads keys and has no Default in its hash. So omit Default where that release
	// would bootstrap the same cluster: if keys are spread, or only one region can own keys.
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

// bootstrapSettings returns the settings behind settingsHash as text, by name.
func (m *Membership) bootstrapSettings() map[string]string {
	c := m.Config
	return map[string]string{
		"cluster.name":      c.Cluster.Name,
		"regions":           fmt.Sprint(c.Regions),
		"witness_regions":   cmp.Or(strings.Join(slices.Sorted(slices.Values(c.WitnessRegions)), ", "), "nothing"),
		"survival_goal":     string(c.SurvivalGoal),
		"default_placement": string(cmp.Or(c.DefaultPlacement, placement.DefaultPrimary)),
		"placement_rules":   cmp.Or(c.PlacementRules.Sorted().String(), "nothing"),
		"mirror":            fmt.Sprint(c.Mirror.Regions()),
		"resp.users_file":   usersFingerprint(m.Users),
	}
}

// differences lists the settings on which two nodes differ. Release 0.1.0 does not send its settings, so for
// such a node all names are listed.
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

// usersFingerprint identifies a set of users and their rules without revealing them.
func usersFingerprint(users map[string]string) string {
	if len(users) == 0 {
		return "nothing"
	}
	text, _ := json.Marshal(users) // a map of strings always encodes
	sum := sha256.Sum256(text)
	return fmt.Sprintf("%d users, %x", len(users), sum[:4])
}
