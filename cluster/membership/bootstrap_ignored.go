package membership

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"phonond/cluster/config"
	"phonond/cluster/metadata"
	"phonond/fsm/system"
)

// IgnoredSettings returns a warning for each bootstrap setting in conf that differs from the cluster's metadata.
func IgnoredSettings(conf *config.Config, s *system.State) (list []string) {
	compare := func(setting, here, there, cure string) {
		if here != there {
			list = append(list, fmt.Sprintf("%s has no effect: it says %s, and this cluster has %s. It is read only when a cluster is made; %s",
				setting, cmp.Or(here, "nothing"), cmp.Or(there, "nothing"), cure))
		}
	}
	regions := s.Homes()
	if here := slices.DeleteFunc(conf.Homes(), func(r string) bool { return slices.Contains(s.Witnesses, r) }); !slices.Equal(here, both(regions, here)) {
		compare("the list of names in regions", strings.Join(here, ", "), strings.Join(regions, ", "), "phononctl region changes the cluster. The addresses in regions are used at each start, to find the other nodes")
	}
	if len(conf.WitnessRegions) > 0 {
		compare("witness_regions", sorted(conf.WitnessRegions), sorted(both(s.Witnesses, conf.Regions.Names())), "phononctl region changes the cluster")
	}
	if conf.SurvivalGoal != config.Default().SurvivalGoal { // else it may not be in the configuration
		compare("survival_goal", string(conf.SurvivalGoal), s.Goal, "phononctl survive changes the cluster")
	}
	if by := conf.DefaultPlacement; by != "" && len(s.Regions) > 1 {
		compare("default_placement", string(by), string(metadata.DefaultPlacement(s)), "phononctl place --default changes the cluster")
	}
	if len(conf.PlacementRules) > 0 {
		compare("placement_rules", conf.PlacementRules.Sorted().String(), config.Rules(metadata.Rules(s)).Sorted().String(), "phononctl place changes the cluster")
	}
	return list
}

// both returns the regions of the cluster that a configuration names. The configuration of a node that
// joins needs no other region than its own and that of a node that is up.
func both(cluster, named []string) []string {
	return slices.DeleteFunc(slices.Clone(cluster), func(r string) bool { return !slices.Contains(named, r) })
}

func sorted(list []string) string { return strings.Join(slices.Sorted(slices.Values(list)), ", ") }
