package membership

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/metadata"
	"phonond/fsm/system"
)

// bootstrapSettings returns the settings that must be equal on all nodes at bootstrap, as text, by name.
func (m *Membership) bootstrapSettings() map[string]string {
	c := m.Config
	return map[string]string{
		"cluster.name":      c.Cluster.Name,
		"regions":           fmt.Sprint(c.Regions),
		"witness_regions":   cmp.Or(sorted(c.WitnessRegions), "nothing"),
		"survival_goal":     c.SurvivalGoal,
		"default_placement": string(cmp.Or(c.DefaultPlacement, config.PlacementPrimary)),
		"placement_rules":   cmp.Or(c.PlacementRules.Sorted().String(), "nothing"),
		"mirror":            fmt.Sprint(c.Mirror.Regions()),
		"resp.users_file":   usersFingerprint(m.Users.Get()),
	}
}

// differences lists the settings on which two nodes differ.
func differences(a, b hello) string {
	var list []string
	for _, name := range slices.Sorted(maps.Keys(b.Settings)) {
		if here := a.Settings[name]; here != b.Settings[name] {
			list = append(list, fmt.Sprintf("%s (%s on %s, %s on %s)",
				name, here, a.Node.ID, b.Settings[name], b.Node.ID))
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

// IgnoredSettings returns a warning for each bootstrap setting in conf that differs from the cluster's metadata.
func IgnoredSettings(conf *config.Config, s *system.State) (list []string) {
	compare := func(setting, here, there, remedy string) {
		if here != there {
			list = append(list, fmt.Sprintf("%s has no effect: it says %s, but this cluster has %s. It applies only at bootstrap; %s",
				setting, cmp.Or(here, "nothing"), cmp.Or(there, "nothing"), remedy))
		}
	}

	regions := s.Homes()
	here := slices.DeleteFunc(conf.Homes(), func(r string) bool { return slices.Contains(s.Witnesses, r) })
	if !slices.Equal(here, intersect(regions, here)) {
		compare("the list of names in regions", strings.Join(here, ", "), strings.Join(regions, ", "),
			"use phononctl region to change it. The addresses in regions are still used at every start to find the other nodes")
	}
	if len(conf.WitnessRegions) > 0 {
		compare("witness_regions", sorted(conf.WitnessRegions), sorted(intersect(s.Witnesses, conf.Regions.Names())),
			"use phononctl region to change it")
	}
	// A default value may just mean that the setting is absent, so do not warn about it.
	if conf.SurvivalGoal != config.Default().SurvivalGoal {
		compare("survival_goal", conf.SurvivalGoal, s.Goal, "use phononctl survive to change it")
	}
	if by := conf.DefaultPlacement; by != "" && len(s.Regions) > 1 {
		compare("default_placement", string(by), string(metadata.DefaultPlacement(s)),
			"use phononctl place --default to change it")
	}
	if len(conf.PlacementRules) > 0 {
		compare("placement_rules", conf.PlacementRules.Sorted().String(), metadata.PlacementRules(s).Sorted().String(),
			"use phononctl place to change it")
	}
	return list
}

// intersect returns the cluster's regions that the configuration also names. The configuration may name fewer:
// a joining node needs only its own region and that of one running node.
func intersect(cluster, named []string) []string {
	return slices.DeleteFunc(slices.Clone(cluster), func(r string) bool { return !slices.Contains(named, r) })
}

func sorted(list []string) string { return strings.Join(slices.Sorted(slices.Values(list)), ", ") }
