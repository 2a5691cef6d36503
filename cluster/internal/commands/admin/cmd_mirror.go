package admin

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"phonond/cluster/internal/mirrortoredis"
	"phonond/cluster/internal/peer/rpc"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// mirrorRequest is the request of the "mirror" RPC.
type mirrorRequest struct {
	Do     string `json:"do"`     // "resync", "verify", or "" for status only
	Region string `json:"region"` // the region whose nodes act; "" for all
	// Up to 0.7.0: nodes request a resync with Moved after each migration. It is skipped, because mirrors detect
	// migrations themselves.
	Moved bool `json:"moved,omitempty"`
}

// mirrorReply is the reply of the "mirror" RPC.
type mirrorReply struct {
	Mirror   bool                       `json:"mirror"` // whether the node has a mirror configured
	Copies   []mirrortoredis.Status     `json:"copies"`
	Compared []mirrortoredis.Comparison `json:"compared"`
}

func (c *Commands) handleMirror(q mirrorRequest) mirrorReply {
	m := c.Replicas.Get().Mirror
	if m == nil {
		return mirrorReply{}
	}
	if !q.Moved && (q.Region == "" || q.Region == c.Region) {
		switch q.Do {
		case "resync":
			m.Resync(q.Region != "") // only a request that names the region gives up its Redis's data
		case "verify":
			m.Verify()
		}
	}
	return mirrorReply{Mirror: true, Copies: m.Status(), Compared: m.Verified()}
}

// queryMirrors calls all nodes. Nodes that do not respond are missing from the result.
func queryMirrors(v viewer, peers *rpc.Peers, q mirrorRequest) map[string]mirrorReply {
	replies := rpc.CallAllJSON[mirrorReply](peers, "mirror", q)
	for _, reply := range replies {
		hideMirrorKeys(v, reply)
	}
	return replies
}

// queryMirroredRegions calls all nodes for PHONON.MIRROR subcommand [region]. It also returns the regions that
// the command applies to.
func (c *Commands) queryMirroredRegions(
	v viewer, do string, args [][]byte,
) (replies map[string]mirrorReply, regions []string, errReply resp.Value) {
	q := mirrorRequest{Do: do}
	switch len(args) {
	case 2:
	case 3:
		q.Region = string(args[2])
	default:
		return nil, nil, resp.ErrArity("phonon.mirror|" + strings.ToLower(string(args[1])))
	}
	replies = queryMirrors(v, c.Peers, q)
	regions = c.mirrored(replies)
	switch {
	case regions == nil:
		return nil, nil, resp.Err("ERR no region has a mirror: see the mirror setting")
	case q.Region == "":
		return replies, regions, errReply
	case !slices.Contains(regions, q.Region):
		return nil, nil, resp.Err(fmt.Sprintf("ERR region %q has no mirror; the regions with one are %s",
			q.Region, strings.Join(regions, ", ")))
	}
	return replies, []string{q.Region}, errReply
}

// queryReplicatedRegions is like queryMirroredRegions, but omits regions that lack a replica of some group. No
// node there can feed that group to the mirror, so a retrying client would wait forever.
func (c *Commands) queryReplicatedRegions(
	v viewer, do string, args [][]byte,
) (replies map[string]mirrorReply, regions []string, errReply resp.Value) {
	replies, all, errReply := c.queryMirroredRegions(v, do, args)
	if errReply.IsError() {
		return nil, nil, errReply
	}
	var reasons []string
	for _, region := range all {
		if reason := withoutReplicas(c.State.Load(), region); reason != "" {
			reasons = append(reasons, fmt.Sprintf("the mirror of region %s is not kept up to date: %s", region, reason))
		} else {
			regions = append(regions, region)
		}
	}
	if regions == nil {
		errReply = resp.Err("ERR " + strings.Join(reasons, "; "))
	}
	return replies, regions, errReply
}

// withoutReplicas returns why a region is not assigned replicas of all groups, or "" if it is.
func withoutReplicas(s *system.State, region string) string {
	switch {
	case slices.Contains(s.Witnesses, region):
		return "it is a witness region"
	case !slices.Contains(s.Homes(), region):
		return "the region was removed"
	case !slices.ContainsFunc(s.Nodes, func(n system.Node) bool { return n.Region == region && !n.Leaving }):
		return "the region has no nodes"
	}
	return ""
}

// mirrored returns the regions that have a mirror, as reported by their nodes. If none of a region's nodes
// responds, this node's configuration decides.
func (c *Commands) mirrored(replies map[string]mirrorReply) (regions []string) {
	state := c.State.Load()
	for _, region := range state.RegionNames() {
		has, answered := c.HasMirror(region), false
		for _, node := range state.Nodes {
			if a, ok := replies[node.ID]; ok && node.Region == region {
				// The first reply overrides this node's configuration. After that, any node with a mirror suffices.
				has = a.Mirror || answered && has
				answered = true
			}
		}
		if has {
			regions = append(regions, region)
		}
	}
	return regions
}

// showMirrors implements PHONON.MIRROR STATUS [region].
func (c *Commands) showMirrors(v viewer, args [][]byte) resp.Value {
	replies, regions, errReply := c.queryMirroredRegions(v, "", args)
	if errReply.IsError() {
		return errReply
	}
	list := resp.EmptyArray
	for _, region := range regions {
		var rows []resp.Value
		for _, node := range c.Membership.Nodes() {
			if node.Region == region {
				a, answered := replies[node.ID]
				rows = append(rows, mirrorRows(node, a, answered)...)
			}
		}
		slices.SortStableFunc(rows, func(a, b resp.Value) int {
			return cmp.Compare(a.Field("group").Str, b.Field("group").Str)
		})
		list.Elems = append(list.Elems, rows...)
	}
	return list
}

// mirrorRows returns a node's rows of PHONON.MIRROR STATUS: one per mirrored group, or one that explains why
// there are none.
func mirrorRows(node system.Node, a mirrorReply, answered bool) (rows []resp.Value) {
	none := func(state, reason string) []resp.Value {
		return []resp.Value{resp.Fields(
			"region", node.Region,
			"node", node.ID,
			"group", "",
			"state", state,
			"error", reason,
		)}
	}
	switch {
	case !answered:
		return none("unknown", "the node is unreachable")
	case !a.Mirror:
		return none("off", "the node has no mirror in its configuration")
	}

	for _, s := range a.Copies {
		rows = append(rows, resp.Fields(
			"region", node.Region,
			"node", node.ID,
			"group", s.Group,
			"target", s.Target,
			"role", string(s.Role),
			"state", string(s.State),
			"writer", s.Writer,
			"lag_entries", s.LagEntries,
			"lag_ms", s.LagMs,
			"waiting", s.Waiting,
			"copied", s.Copied,
			"deleted", s.Deleted,
			"commands", s.Commands,
			"resyncs", s.Resyncs,
			"error", s.Error,
			"error_ms", s.ErrorMs,
		))
	}
	return rows
}

// resyncMirrors implements PHONON.MIRROR RESYNC [region].
func (c *Commands) resyncMirrors(v viewer, args [][]byte) resp.Value {
	return c.startOnMirrors(v, "resync", args)
}

// verifyMirrors implements PHONON.MIRROR VERIFY [region].
func (c *Commands) verifyMirrors(v viewer, args [][]byte) resp.Value {
	return c.startOnMirrors(v, "verify", args)
}

// startOnMirrors starts a resync or verification on the node that feeds each region's mirror, or on all nodes
// of a region without such a node.
func (c *Commands) startOnMirrors(v viewer, do string, args [][]byte) resp.Value {
	replies, regions, errReply := c.queryReplicatedRegions(v, do, args)
	if errReply.IsError() {
		return errReply
	}
	// The query has already started the work. What remains is to check that, for each region and group, it has reached
	// the node that writes to the mirror, or a node that knows of no writer.
	done := map[string]bool{}
	for _, node := range c.State.Load().Nodes {
		for _, s := range replies[node.ID].Copies {
			if s.Role == mirrortoredis.Writer || s.Writer == "" {
				done[node.Region+" "+s.Group] = true
			}
		}
	}
	for _, region := range regions {
		// Each group would be compared with its own master, and found equal.
		if split := splitBetweenMasters(region, writersIn(c.State.Load(), region, replies)); split != "" && do == "verify" {
			return resp.Err("ERR " + split)
		}
		for _, group := range c.State.Load().RegionNames() {
			if !done[region+" "+group] {
				return resp.Err(fmt.Sprintf("TRYAGAIN no reachable node is mirroring group %s in region %s: %s",
					group, region, takeoverOutlook(c.State.Load(), region, group, replies)))
			}
		}
	}
	return resp.OK
}

// showVerified implements PHONON.MIRROR VERIFIED [region].
func (c *Commands) showVerified(v viewer, args [][]byte) resp.Value {
	replies, regions, errReply := c.queryReplicatedRegions(v, "", args)
	if errReply.IsError() {
		return errReply
	}
	list := resp.EmptyArray
	for _, region := range regions {
		for _, group := range c.State.Load().RegionNames() {
			list.Elems = append(list.Elems, c.comparisons(region, group, replies)...)
		}
	}
	return list
}

// comparisons returns the rows of PHONON.MIRROR VERIFIED for one region and group.
func (c *Commands) comparisons(region, group string, replies map[string]mirrorReply) (rows []resp.Value) {
	for _, node := range c.Membership.Nodes() {
		for _, found := range replies[node.ID].Compared {
			if node.Region == region && found.Group == group {
				rows = append(rows, resp.Fields(
					"region", region,
					"node", node.ID,
					"group", group,
					"running", found.Running,
					"compared", found.Compared,
					"keys", found.Keys,
					"missing", found.Missing,
					"extra", found.Extra,
					"different", found.Different,
					"ttl", found.TTL,
					"examples", resp.Strs(found.Examples...),
					"error", found.Error,
					"took_ms", found.TookMs,
					"uncovered", found.Uncovered,
					"uncovered_examples", resp.Strs(found.UncoveredExamples...),
				))
			}
		}
	}
	if rows == nil {
		rows = []resp.Value{resp.Fields(
			"region", region,
			"node", "",
			"group", group,
			"running", false,
			"error", "no reachable node has verified it",
		)}
	}
	return rows
}

// maxMirrorLag is the mirror lag above which PHONON.STATUS warns.
const maxMirrorLag = time.Minute

// mirrorUrgency ranks the problems of a mirror, from none to the most urgent.
type mirrorUrgency int

const (
	mirrorHealthy mirrorUrgency = iota
	mirrorFailing
	mirrorLagging
	mirrorRefused
)

func urgency(s mirrortoredis.Status) mirrorUrgency {
	switch {
	case s.State == mirrortoredis.Refused:
		return mirrorRefused
	case s.LagMs > maxMirrorLag.Milliseconds():
		return mirrorLagging
	case !isCopying(s):
		return mirrorFailing
	}
	return mirrorHealthy
}

// isCopying reports whether a mirror works. If so, its Error is left over from an earlier failure.
func isCopying(s mirrortoredis.Status) bool {
	return s.State == mirrortoredis.OK || s.State == mirrortoredis.Resync
}

// mirrorWarnings returns the most urgent problem of each node whose mirror is failing or lagging.
func mirrorWarnings(replies map[string]mirrorReply) (list []string) {
	for _, id := range slices.Sorted(maps.Keys(replies)) {
		if len(replies[id].Copies) == 0 {
			continue
		}
		worst := slices.MaxFunc(replies[id].Copies, func(a, b mirrortoredis.Status) int {
			return cmp.Or(cmp.Compare(urgency(a), urgency(b)), cmp.Compare(a.LagMs, b.LagMs))
		})
		text := ""
		switch urgency(worst) {
		case mirrorRefused:
			text = fmt.Sprintf("node %s: the mirror's Redis rejects this node", id)
		case mirrorLagging:
			lag := (time.Duration(worst.LagMs) * time.Millisecond).Round(time.Second)
			text = fmt.Sprintf("node %s: the mirror is %v behind, state %s", id, lag, worst.State)
		case mirrorFailing:
			text = fmt.Sprintf("node %s: the mirror is in state %s", id, worst.State)
		default:
			continue
		}
		if !isCopying(worst) && worst.Error != "" {
			text += ": " + worst.Error
		}
		list = append(list, text)
	}
	return list
}
