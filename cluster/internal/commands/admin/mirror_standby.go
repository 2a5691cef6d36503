package admin

import (
	"fmt"
	"slices"
	"strings"

	"phonond/cluster/internal/mirrortoredis"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// takeoverOutlook says whether a standby will replace the writer of a group in a region, or else what keeps each of
// the region's replicas from copying.
func takeoverOutlook(state *system.State, region, group string, replies map[string]mirrorReply) string {
	var obstacles []string
	for _, node := range state.Nodes {
		if node.Region != region {
			continue
		}
		reply, answered := replies[node.ID]
		i := slices.IndexFunc(reply.Copies, func(s mirrortoredis.Status) bool { return s.Group == group })
		switch {
		case i >= 0 && isCopying(reply.Copies[i]):
			return "another node will take over within seconds"
		case i >= 0:
			obstacles = append(obstacles, describeStandby(node.ID, reply.Copies[i]))
		case !slices.Contains(state.Group(group).Replicas(), node.ID):
		case !answered:
			obstacles = append(obstacles, fmt.Sprintf("node %s is unreachable, so restart it", node.ID))
		case !reply.Mirror:
			obstacles = append(obstacles, unconfigured(node.ID))
		default:
			obstacles = append(obstacles, fmt.Sprintf("node %s has not opened its replica yet", node.ID))
		}
	}
	return strings.Join(slices.Concat([]string{"no standby is ready"}, obstacles, []string{"see phononctl status"}), "; ")
}

func describeStandby(node string, s mirrortoredis.Status) string {
	text := fmt.Sprintf("the mirror on node %s is in state %s", node, s.State)
	if s.Error != "" {
		text += " (" + resp.OneLine(s.Error) + ")"
	}
	return text
}

func unconfigured(node string) string {
	return fmt.Sprintf("node %s has no mirror in its configuration, so add the mirror setting and restart it", node)
}
