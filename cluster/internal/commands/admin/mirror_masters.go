package admin

import (
	"fmt"
	"slices"
	"strings"

	"phonond/cluster/internal/mirrortoredis"
	"phonond/fsm/system"
)

// writersIn returns the status of the mirror's writers in a region.
func writersIn(s *system.State, region string, replies map[string]mirrorReply) (writers []mirrortoredis.Status) {
	for _, node := range s.Nodes {
		for _, status := range replies[node.ID].Copies {
			if node.Region == region && status.Role == mirrortoredis.Writer && isCopying(status) {
				writers = append(writers, status)
			}
		}
	}
	return writers
}

// splitBetweenMasters describes two writers of a region that use different servers, or returns "". The writers
// converge by themselves, unless one cannot reach the other's master.
func splitBetweenMasters(region string, writers []mirrortoredis.Status) string {
	known := slices.DeleteFunc(slices.Clone(writers), func(w mirrortoredis.Status) bool { return w.Server == "" })
	for _, w := range known {
		if first := known[0]; w.Server != first.Server {
			return fmt.Sprintf("the mirror of region %s is split between two masters: node %s writes group %s to %s, "+
				"and node %s group %s to %s: make one a replica of the other",
				region, first.Node, first.Group, first.Target, w.Node, w.Group, w.Target)
		}
	}
	return ""
}

// masterWarnings returns a warning for each region whose mirror has several masters.
func masterWarnings(s *system.State, replies map[string]mirrorReply) (list []string) {
	for _, region := range s.RegionNames() {
		writers := writersIn(s, region, replies)
		i := slices.IndexFunc(writers, func(w mirrortoredis.Status) bool { return len(w.OtherMasters) > 0 })
		if split := splitBetweenMasters(region, writers); split != "" {
			list = append(list, split)
		} else if i >= 0 {
			list = append(list, fmt.Sprintf("the mirror of region %s writes to %s, but not to the master %s: "+
				"make that a replica, or remove it from the mirror's addresses",
				region, writers[i].Target, strings.Join(writers[i].OtherMasters, " and ")))
		}
	}
	return list
}
