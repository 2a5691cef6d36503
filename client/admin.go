package client

import (
	"context"
	"errors"
	"reflect"
	"slices"

	"github.com/redis/go-redis/v9"
)

// readAttempts is the number of times that a command that changes nothing is sent if its reply is lost. The next
// attempt uses a new connection, perhaps to another node.
const readAttempts = 2

// Member is a node as the other nodes see it.
type Member struct {
	ID          string `json:"id"`
	Region      string `json:"region"`
	Status      string `json:"status"` // alive, suspect (it does not answer the node that was asked), dead or unknown
	ClusterAddr string `json:"cluster_addr"`
	RespAddr    string `json:"resp_addr"`
	GossipAddr  string `json:"gossip_addr"`
	Version     string `json:"version"`
	Incarnation int64  `json:"incarnation"` // counts the node's starts
	Self        bool   `json:"self"`        // the node that answered
}

// Region is a region and its group.
type Region struct {
	Name   string `json:"name"`
	Goal   string `json:"goal"`   // node or region
	Epoch  uint64 `json:"epoch"`  // increased when the group is restored on other nodes
	Slots  string `json:"slots"`  // such as "0-8191"
	Leader string `json:"leader"` // a node's id; empty while there is no leader
	Nodes  int    `json:"nodes"`
	// Home is the region whose nodes should lead the group. It is another one if the region was removed, or is not the
	// primary region any more.
	Home string `json:"home,omitempty"`
	// Witness is true for a region that only votes: it has no group and no keys.
	Witness bool `json:"witness,omitempty"`
	// RoundTrips has the times of a request to each other region and its reply, such as "us-west-1=70ms,eu-west-1=81ms".
	RoundTrips string `json:"round_trips,omitempty"`
	// FromAfar is the share of the commands for the group's keys that came from other regions than its home since the nodes
	// started, such as "12%".
	FromAfar string `json:"from_afar,omitempty"`
	// NearReads is how many reads replicas near the clients of this region have answered, for clients that accept old replies since
	// READONLY. NearAge is how old these replies were on average, such as "350ms".
	NearReads int64  `json:"near_reads,omitempty"`
	NearAge   string `json:"near_age,omitempty"`
	// EverywhereReads is how many reads replicas near the clients of this region have answered, for keys that are read in every region.
	EverywhereReads int64 `json:"everywhere_reads,omitempty"`
	// Wanted has the prefixes of keys that are used mostly from this region, and live in another one, separated by spaces.
	Wanted string `json:"wanted,omitempty"`
	// WantedEverywhere has the prefixes of keys that live in this region, and are read from others far more often than written.
	WantedEverywhere string `json:"wanted_everywhere,omitempty"`
}

// ReadsNear returns how many reads replicas near the clients of the region have answered, of both kinds.
func (r Region) ReadsNear() int64 { return r.NearReads + r.EverywhereReads }

// Group is a Raft group: "system", or one named after a region.
type Group struct {
	Group        string    `json:"group"`
	Epoch        uint64    `json:"epoch"`
	Leader       string    `json:"leader"` // a node's id; empty while there is no leader
	LeaderRegion string    `json:"leader_region"`
	HomeRegion   string    `json:"home_region"` // where the leader should be
	Term         uint64    `json:"term"`
	Replicas     []Replica `json:"replicas"`
}

// Replica is one node's copy of a group.
type Replica struct {
	Node        string `json:"node"`
	Region      string `json:"region"`
	Suffrage    string `json:"suffrage"` // voter or learner
	State       string `json:"state"`    // leader, follower, candidate, unreachable, ...
	LastLog     uint64 `json:"last_log"`
	Applied     uint64 `json:"applied"`
	Lag         int64  `json:"lag"`             // number of the leader's entries that its log lacks; -1 if unknown
	LastContact int64  `json:"last_contact_ms"` // time since the last message of the leader; -1 if unknown
}

// Status is one node's view of itself and the cluster.
type Status struct {
	Node      string `json:"node"`
	Region    string `json:"region"`
	Cluster   string `json:"cluster"`
	ClusterID string `json:"cluster_id"`
	Version   string `json:"version"`
	Goal      string `json:"goal"`
	// DefaultPlacement says where keys live that match no rule: "primary", in the first region, or "spread", over all
	// regions. PlacementRules has the form PREFIX=REGION;PREFIX=REGION. Nodes of release 0.1.0 report neither; their
	// clusters spread keys.
	DefaultPlacement string   `json:"default_placement,omitempty"`
	PlacementRules   string   `json:"placement_rules,omitempty"`
	WitnessRegions   string   `json:"witness_regions,omitempty"` // separated by commas; Regions does not count them
	UptimeSeconds    int64    `json:"uptime_seconds"`
	Regions          int      `json:"regions"`
	Nodes            int      `json:"nodes"`
	Groups           int      `json:"groups"`
	Healthy          bool     `json:"healthy"`                  // every group can be read and written
	LastBackup       int64    `json:"last_backup,omitempty"`    // Unix time in seconds of the last good backup, 0 if there is none
	BackTo           string   `json:"back_to,omitempty"`        // the older release that all nodes could go back to during an upgrade
	MembersPaused    bool     `json:"members_paused,omitempty"` // replicas stay where they are
	Warnings         []string `json:"warnings"`
	// Health judges each group. Nodes of release 0.2.0 and earlier do not report it.
	Health []GroupHealth `json:"health,omitempty"`
}

// GroupHealth says what a group can do, and which of its nodes it can spare.
type GroupHealth struct {
	Group    string `json:"group"`
	Readable bool   `json:"readable"`
	Writable bool   `json:"writable"`
	Why      string `json:"why,omitempty"` // why it cannot be read or written
	// Spare is how many more of its voters may fail until it cannot be written. It is below 0 if that is so already.
	Spare    int             `json:"spare"`
	Needed   []NeededNode    `json:"needed,omitempty"` // the nodes that must not stop now
	Replicas []ReplicaHealth `json:"replicas"`
}

// NeededNode is a node that a group cannot spare.
type NeededNode struct {
	Node string `json:"node"`
	Why  string `json:"why"`
}

// ReplicaHealth says whether a replica can be relied on.
type ReplicaHealth struct {
	Node    string `json:"node"`
	Voter   bool   `json:"voter"`
	Lacks   int64  `json:"lacks"`             // how many entries of the leader's log it lacks
	Trouble string `json:"trouble,omitempty"` // why it does not count for writes
}

// Needs returns the reasons why a node should not be stopped or restarted now, one for each group that would stop.
func (s Status) Needs(node string) (why []string) {
	for _, g := range s.Health {
		for _, n := range g.Needed {
			if n.Node == node && !slices.Contains(why, n.Why) {
				why = append(why, n.Why)
			}
		}
	}
	return why
}

// Upgrade says how far an upgrade of the cluster is.
type Upgrade struct {
	BackTo string   `json:"back_to"` // the oldest release that all nodes could go back to, "" if that is the present one
	Held   bool     `json:"held"`    // an operator keeps the way back open
	Behind []string `json:"behind"`  // the nodes that run an older release or do not answer
}

// Places says where keys live.
type Places struct {
	Rules []Place `json:"rules"` // the last one is for keys to which no other applies, and has no prefix
	// MovedPercent says how far the present move of keys is, 100 if there is none. It is unknown, and 0, while a group is Unreachable.
	MovedPercent int  `json:"moved_percent"`
	Paused       bool `json:"paused"`
	// Move is the number of the latest move, and Slots says how far it is. While both stay the same and Still is true, no
	// key leaves its region.
	Move  uint64 `json:"move"`
	Slots int    `json:"slots"`
	Still bool   `json:"still"`
	// Cancelled is true while the keys of a cancelled move go back. MovedPercent is about that then.
	Cancelled bool `json:"cancelled"`
	// Unreachable has the groups that did not say how far they are with the present move.
	Unreachable []string `json:"unreachable"`
}

// Place says where the keys with a prefix live.
type Place struct {
	Prefix string `json:"prefix"`
	Region string `json:"region"` // or "spread" for all regions, or "everywhere" if they are read in every region
}

// Digest is the checksum of a replica's state after a log entry. Two replicas of a
// group with equal indexes must have equal digests.
type Digest struct {
	Group  string `json:"group"`
	Node   string `json:"node"`
	Index  uint64 `json:"index"`
	Digest string `json:"digest"` // 16 hexadecimal digits
}

// Remains is what is left of a group that has lost the majority of its voters.
type Remains struct {
	Group string `json:"group"`
	// From is the name of the replica with the latest entries, from which the group would go on.
	From string `json:"from"`
	// Wall is a Unix time in ms, 0 if nothing was written. Writes that were acknowledged later may be lost.
	Wall     int64     `json:"wall"`
	Replicas []Remnant `json:"replicas"` // the one with the latest entries first
	Silent   []string  `json:"silent"`   // the nodes that do not answer
	// First is the group that has to be recovered before this one, "" if there is none.
	First string `json:"first,omitempty"`
	// Shortage says which nodes lack the memory or the disk space for a copy of the group, "" if none does.
	Shortage string `json:"shortage,omitempty"`
}

// Remnant is a replica of such a group.
type Remnant struct {
	Node    string `json:"node"`
	Replica string `json:"replica"`
	Term    uint64 `json:"term"`  // of its last entry
	Index   uint64 `json:"index"` // of its last entry
	Wall    int64  `json:"wall"`  // when its last entry was made, as Unix time in ms; this can be wrong by half a second
}

// Clocks compares the clocks of the nodes, and the time of day in the groups, with the median of the nodes' clocks.
type Clocks struct {
	// Agreed is true if more than half of the clocks agree. The groups follow them then.
	Agreed bool        `json:"agreed"`
	Time   string      `json:"time"` // the median, as in RFC 3339
	Nodes  []NodeClock `json:"nodes"`
	Groups []GroupTime `json:"groups"` // those that have a leader
}

// NodeClock is the clock of a node.
type NodeClock struct {
	Node    string `json:"node"`
	Known   bool   `json:"known"`    // false if the node does not answer, or runs a release that does not report its clock
	AheadMs int64  `json:"ahead_ms"` // below 0 if it is behind
	ErrorMs int64  `json:"error_ms"` // how far AheadMs may be wrong
	Wrong   bool   `json:"wrong"`
}

// GroupTime is the time of day in a group.
type GroupTime struct {
	Group   string `json:"group"`
	Leader  string `json:"leader"`
	AheadMs int64  `json:"ahead_ms"`
	Wrong   bool   `json:"wrong"`
}

// TimeChange is a correction of the time of day in a group.
type TimeChange struct {
	Group    string `json:"group"`
	MovedMs  int64  `json:"moved_ms"`      // below 0 if the time goes back
	Expiring int64  `json:"expiring_keys"` // the keys with a time to live
}

// Admin has the functions for operators. Redis clients get the same from the commands PHONON.*, LOCK.* and SESSION.*.
type Admin struct{ c *Client }

// Admin returns the functions for operators.
func (c *Client) Admin() Admin { return Admin{c} }

// Members lists the nodes.
func (a Admin) Members(ctx context.Context) ([]Member, error) {
	return readAs[[]Member](ctx, a.c, "PHONON.MEMBERS")
}

// Regions lists the regions.
func (a Admin) Regions(ctx context.Context) ([]Region, error) {
	return readAs[[]Region](ctx, a.c, "PHONON.REGIONS")
}

// Groups lists the groups and their replicas.
func (a Admin) Groups(ctx context.Context) ([]Group, error) {
	return readAs[[]Group](ctx, a.c, "PHONON.GROUPS")
}

// Status returns the view of one node: the one that the client is connected to.
func (a Admin) Status(ctx context.Context) (Status, error) {
	var s Status
	v, err := a.c.read(ctx, "PHONON.STATUS")
	if err != nil {
		return s, err
	}
	// The reply is a mapping, or a list with one mapping.
	if list, ok := v.([]any); ok && len(list) == 1 {
		v = list[0]
	}
	err = decode(reflect.ValueOf(&s).Elem(), v)
	return s, err
}

// Digest lists the digests of a group's replicas; of all groups if group is empty.
func (a Admin) Digest(ctx context.Context, group string) ([]Digest, error) {
	args := []any{"PHONON.DIGEST"}
	if group != "" {
		args = append(args, group)
	}
	return readAs[[]Digest](ctx, a.c, args...)
}

// TransferLeader makes another voter the leader of a group: the given node, or the voter that the cluster prefers if
// node is empty.
func (a Admin) TransferLeader(ctx context.Context, group, node string) error {
	args := []any{"PHONON.TRANSFER-LEADER", group}
	if node != "" {
		args = append(args, node)
	}
	_, err := a.c.Do(ctx, args...)
	return err
}

// Upgrade sends a subcommand of PHONON.UPGRADE: STATUS, HOLD, which keeps the way back to the old release open, or FINISH,
// after which no node can go back.
func (a Admin) Upgrade(ctx context.Context, verb string) (u Upgrade, err error) {
	ask := a.c.Do
	if verb == "STATUS" {
		ask = a.c.read
	}
	v, err := ask(ctx, "PHONON.UPGRADE", verb)
	if err == nil {
		err = decode(reflect.ValueOf(&u).Elem(), v)
	}
	return u, err
}

// Places lists the rules by which keys are placed.
func (a Admin) Places(ctx context.Context) (Places, error) {
	return readAs[Places](ctx, a.c, "PHONON.PLACE", "LIST")
}

// Remains returns what is left of a group that has no leader. It changes nothing.
func (a Admin) Remains(ctx context.Context, group string) (Remains, error) {
	return readAs[Remains](ctx, a.c, "PHONON.RECOVER", group)
}

// Recover has a group go on from a replica, without the majority of its voters: from [Remains.From]. What only the lost
// voters had is lost. It is refused if another replica has later entries.
func (a Admin) Recover(ctx context.Context, group, from string) error {
	_, err := a.c.Do(ctx, "PHONON.RECOVER", group, "FROM", from)
	return err
}

// Clocks compares the clocks of the nodes.
func (a Admin) Clocks(ctx context.Context) (Clocks, error) {
	return readAs[Clocks](ctx, a.c, "PHONON.CLOCK")
}

// SetTime corrects the time of day in all groups where it is wrong. With dry, it only returns what it would change.
func (a Admin) SetTime(ctx context.Context, dry bool) ([]TimeChange, error) {
	args := []any{"PHONON.CLOCK", "SET"}
	if dry {
		args = append(args, "DRYRUN")
	}
	return readAs[[]TimeChange](ctx, a.c, args...) // it may be sent twice: the second one finds nothing wrong
}

// readAs reads a mapping, or a list of mappings.
func readAs[T any](ctx context.Context, c *Client, args ...any) (all T, err error) {
	v, err := c.read(ctx, args...)
	if err == nil {
		err = decode(reflect.ValueOf(&all).Elem(), v)
	}
	return all, err
}

// read sends a command that changes nothing, and repeats it if the reply was lost.
func (c *Client) read(ctx context.Context, args ...any) (v any, err error) {
	for range readAttempts {
		v, err = c.Do(ctx, args...)
		var reply redis.Error
		if !errors.Is(err, ErrUnknownOutcome) || errors.As(err, &reply) || ctx.Err() != nil {
			break
		}
	}
	return v, err
}
