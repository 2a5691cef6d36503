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
	compare := func(setting, here, there, remedy string) {
		if here != there {
			list = append(list, fmt.Sprintf("%s has no effect: it says %s, but this cluster has %s. It applies only at bootstrap; %s",
				setting, cmp.Or(here, "nothing"), cmp.Or(there, "nothing"), remedy))
		}
	}
	regions := s.Homes()
	if here := slices.DeleteFunc(conf.Homes(), func(r string) bool { return slices.Contains(s.Witnesses, r) }); !slices.Equal(here, intersect(regions, here)) {
		compare("the list of names in regions", strings.Join(here, ", "), strings.Join(regions, ", "), "use phononctl region to change it. The addresses in regions are still used at every start to find the other nodes")
	}
	if len(conf.WitnessRegions) > 0 {
		compare("witness_regions", sorted(conf.WitnessRegions), sorted(intersect(s.Witnesses, conf.Regions.Names())), "use phononctl region to change it")
	}
	if conf.SurvivalGoal != config.Default().SurvivalGoal { // the default may just mean that the setting is absent
		compare("survival_goal", string(conf.SurvivalGoal), s.Goal, "use phononctl survive to change it")
	}
	if by := conf.DefaultPlacement; by != "" && len(s.Regions) > 1 {
		compare("default_placement", string(by), string(metadata.DefaultPlacement(s)), "use phononctl place --default to change it")
	}
	if len(conf.PlacementRules) > 0 {
		compare("placement_rules", conf.PlacementRules.Sorted().String(), config.Rules(metadata.PlacementRules(s)).Sorted().String(), "use phononctl place to change it")
	}
	return list
}

// intersect returns the cluster's regions that the configuration also names. A joining node needs to list only
// its own region and that of one running node.
func intersect(cluster, named []string) []string {
	return slices.DeleteFunc(slices.Clone(cluster), func(r string) bool { return !slices.Contains(named, r) })
}

func sorted(list []string) string { return strings.Join(slices.Sorted(slices.Values(list)), ", ") }
