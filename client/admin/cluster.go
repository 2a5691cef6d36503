package admin

import (
	"context"

	"phonond/client/internal/wire"
)

// Member describes a node of the cluster.
type Member struct {
	ID          string `json:"id"`
	Region      string `json:"region"`
	Status      string `json:"status"` // alive, suspect (unresponsive to the reporting node), dead or unknown
	ClusterAddr string `json:"cluster_addr"`
	RespAddr    string `json:"resp_addr"`
	GossipAddr  string `json:"gossip_addr"`
	Version     string `json:"version"`
	Incarnation int64  `json:"incarnation"` // number of times the node has started
	Self        bool   `json:"self"`        // this is the reporting node
	// Demoted is true if the node has been down for longer than repair_after, and has not been back for long. The
	// cluster then does without its votes where it can.
	Demoted bool `json:"demoted,omitempty"`
}

// Region describes a region and its Raft group.
type Region struct {
	Name   string `json:"name"`
	Goal   string `json:"goal"`   // survival goal: node or region
	Epoch  uint64 `json:"epoch"`  // rises when the group is recovered
	Slots  string `json:"slots"`  // the hash slots that the region owns, such as "0-8191"
	Leader string `json:"leader"` // node id; empty if there is no leader
	Nodes  int    `json:"nodes"`
	// Home is the region whose nodes should lead the group. It differs from Name if the region was removed or
	// has ceased to be the primary region.
	Home string `json:"home,omitempty"`
	// Witness is true for a region that only votes: this entry describes no group. If the region had a group
	// before it became a witness, and that group still owns keys, it has a second entry with the same name.
	Witness bool `json:"witness,omitempty"`
	// RoundTrips lists the round-trip times to the other regions, such as "us-west-1=70ms,eu-west-1=81ms".
	RoundTrips string `json:"round_trips,omitempty"`
	// FromAfar is the share of the group's commands, such as "12%", that came from regions other than the one
	// that should lead it, since the nodes started.
	FromAfar string `json:"from_afar,omitempty"`
	// NearReads counts the READONLY reads that local replicas served to this region's clients. NearAge is their
	// average staleness, such as "350ms".
	NearReads int64  `json:"near_reads,omitempty"`
	NearAge   string `json:"near_age,omitempty"`
	// EverywhereReads counts the reads of read-everywhere keys that local replicas served to this region's
	// clients.
	EverywhereReads int64 `json:"everywhere_reads,omitempty"`
	// Wanted lists, separated by spaces, the key prefixes that are used mostly from this region but placed in
	// another.
	Wanted string `json:"wanted,omitempty"`
	// WantedEverywhere lists the key prefixes that are placed in this region and read from others far more
	// often than they are written.
	WantedEverywhere string `json:"wanted_everywhere,omitempty"`
}

// ReadsNear returns the total number of local reads: NearReads plus EverywhereReads.
func (r Region) ReadsNear() int64 { return r.NearReads + r.EverywhereReads }

// Group is a Raft group: "system", or one named after a region.
type Group struct {
	Group        string    `json:"group"`
	Epoch        uint64    `json:"epoch"`
	Leader       string    `json:"leader"` // node id; empty if there is no leader
	LeaderRegion string    `json:"leader_region"`
	HomeRegion   string    `json:"home_region"` // the region where the leader should run
	Term         uint64    `json:"term"`
	Replicas     []Replica `json:"replicas"`
	// The node outside the home region to which an operator has pinned leadership.
	Pinned string `json:"pinned,omitempty"`
}

// Replica is one node's copy of a group.
type Replica struct {
	Node        string `json:"node"`
	Region      string `json:"region"`
	Suffrage    string `json:"suffrage"` // voter or learner
	State       string `json:"state"`    // leader, follower, candidate, unreachable, ...
	LastLog     uint64 `json:"last_log"`
	Applied     uint64 `json:"applied"`
	Lag         int64  `json:"lag"`             // entries behind the leader; -1 if unknown
	LastContact int64  `json:"last_contact_ms"` // milliseconds since the leader's last message; -1 if unknown
}

// Upgrade is the state of a rolling upgrade.
type Upgrade struct {
	BackTo string   `json:"back_to"` // the oldest release to which rollback is possible; "" if none
	Held   bool     `json:"held"`    // an operator is holding the upgrade to keep rollback possible
	Behind []string `json:"behind"`  // nodes that run an older release or are unreachable
}

// Places holds the placement rules and the progress of key migration.
type Places struct {
	Rules []Place `json:"rules"` // the placement rules; the last is the default and has no prefix
	// MovedPercent is the progress of the current migration, or 100 if there is none. It is 0 (unknown) while
	// any group is Unreachable.
	MovedPercent int  `json:"moved_percent"`
	Paused       bool `json:"paused"`
	// Move is the number of the latest migration, and Slots is its progress. While both are unchanged and Still
	// is true, no key changes region.
	Move  uint64 `json:"move"`
	Slots int    `json:"slots"`
	Still bool   `json:"still"`
	// Cancelled is true while a cancelled migration is being reverted. MovedPercent then refers to the
	// reversal.
	Cancelled bool `json:"cancelled"`
	// Unreachable lists the groups that did not report their migration progress.
	Unreachable []string `json:"unreachable"`
	// RateLimit is the limit for all migrations in bytes per second, or 0 if there is none.
	RateLimit int64 `json:"rate_limit"`
	// BytesLeft, BytesPerSecond and SecondsLeft are estimates for the current migration. They are 0 if unknown, as
	// while it starts, is paused or is stalled.
	BytesLeft      int64 `json:"bytes_left"`
	BytesPerSecond int64 `json:"bytes_per_second"`
	SecondsLeft    int64 `json:"seconds_left"`
}

// Place is a placement rule for the keys with a prefix.
type Place struct {
	Prefix string `json:"prefix"`
	Region string `json:"region"` // a region, "spread" (all regions), or "everywhere" (readable in every region)
}

// Digest is the checksum of a replica's state after a log entry. Two replicas of a
// group with equal indexes must have equal digests.
type Digest struct {
	Group  string `json:"group"`
	Node   string `json:"node"`
	Index  uint64 `json:"index"`
	Digest string `json:"digest"` // 16 hexadecimal digits
}

// Remains describes the surviving replicas of a group that has lost quorum.
type Remains struct {
	Group string `json:"group"`
	// From names the most up-to-date replica, from which the group would be recovered.
	From string `json:"from"`
	// Wall is the time of the last surviving write in Unix milliseconds, or 0 if there is none. Writes
	// acknowledged after it may be lost, unless Lossless is set.
	Wall     int64     `json:"wall"`
	Replicas []Remnant `json:"replicas"` // the surviving replicas, most up-to-date first
	Silent   []string  `json:"silent"`   // unreachable nodes
	// First names a group that must be recovered before this one, or is "".
	First string `json:"first,omitempty"`
	// Shortage describes the nodes with too little memory or disk space for a replica of the group, or is "".
	Shortage string `json:"shortage,omitempty"`
	// Lossless is true if the replicas have every acknowledged write. The recovery then keeps locks, sessions and open
	// records.
	Lossless bool `json:"lossless"`
	// Restarted is true if all the replicas have restarted since they last had a leader, so that the group may have been
	// recovered elsewhere meanwhile.
	Restarted bool `json:"restarted,omitempty"`
}

// Remnant is a surviving replica of a group that has lost quorum.
type Remnant struct {
	Node    string `json:"node"`
	Replica string `json:"replica"`
	Term    uint64 `json:"term"`  // Raft term of the replica's last log entry
	Index   uint64 `json:"index"` // Raft index of the replica's last log entry
	Wall    int64  `json:"wall"`  // time of the replica's last log entry in Unix ms, accurate to half a second
}

// Clocks compares each node's clock and each group's wall time with the median of the node clocks.
type Clocks struct {
	// Agreed is true if a majority of the clocks agree, in which case the groups follow them.
	Agreed bool        `json:"agreed"`
	Time   string      `json:"time"` // the median of the node clocks, in RFC 3339 format
	Nodes  []NodeClock `json:"nodes"`
	Groups []GroupTime `json:"groups"` // only groups with a leader
}

// NodeClock is the offset of a node's clock from the median.
type NodeClock struct {
	Node    string `json:"node"`
	Known   bool   `json:"known"`    // false if the node is unreachable
	AheadMs int64  `json:"ahead_ms"` // offset from the median; negative if the clock is behind
	ErrorMs int64  `json:"error_ms"` // uncertainty of AheadMs
	Wrong   bool   `json:"wrong"`
}

// GroupTime is the offset of a group's wall time from the median.
type GroupTime struct {
	Group   string `json:"group"`
	Leader  string `json:"leader"`
	AheadMs int64  `json:"ahead_ms"`
	Wrong   bool   `json:"wrong"`
}

// TimeChange is a correction of a group's wall time.
type TimeChange struct {
	Group    string `json:"group"`
	MovedMs  int64  `json:"moved_ms"`      // size of the correction; negative if the time moves back
	Expiring int64  `json:"expiring_keys"` // number of keys with a TTL
}

// Members lists the nodes.
func (a Admin) Members(ctx context.Context) ([]Member, error) {
	return readAs[[]Member](ctx, a.conn, "PHONON.MEMBERS")
}

// Regions lists the regions.
func (a Admin) Regions(ctx context.Context) ([]Region, error) {
	return readAs[[]Region](ctx, a.conn, "PHONON.REGIONS")
}

// Groups lists the groups and their replicas.
func (a Admin) Groups(ctx context.Context) ([]Group, error) {
	return readAs[[]Group](ctx, a.conn, "PHONON.GROUPS")
}

// Status returns the cluster status as seen by the connected node.
func (a Admin) Status(ctx context.Context) (Status, error) {
	v, err := a.conn.Read(ctx, "PHONON.STATUS")
	// The reply is a map, or an array of one map.
	if list, ok := v.([]any); ok && len(list) == 1 {
		v = list[0]
	}
	return wire.Decode[Status](v, err)
}

// Digest returns the state digests of a group's replicas, or of all groups if group is empty.
func (a Admin) Digest(ctx context.Context, group string) ([]Digest, error) {
	return readAs[[]Digest](ctx, a.conn, wire.WithOptional([]any{"PHONON.DIGEST"}, group)...)
}

// TransferLeader transfers the leadership of a group to node, or to the cluster's preferred voter if node is
// empty.
func (a Admin) TransferLeader(ctx context.Context, group, node string) error {
	_, err := a.conn.Do(ctx, wire.WithOptional([]any{"PHONON.TRANSFER-LEADER", group}, node)...)
	return err
}

// Upgrade runs a subcommand of PHONON.UPGRADE: STATUS; HOLD, which keeps rollback possible; or FINISH, which
// makes the upgrade irreversible.
func (a Admin) Upgrade(ctx context.Context, verb string) (Upgrade, error) {
	ask := a.conn.Do
	if verb == "STATUS" {
		ask = a.conn.Read
	}
	return wire.Decode[Upgrade](ask(ctx, "PHONON.UPGRADE", verb))
}

// Places returns the placement rules and the progress of key migration.
func (a Admin) Places(ctx context.Context) (Places, error) {
	return readAs[Places](ctx, a.conn, "PHONON.PLACE", "LIST")
}

// Remains describes the surviving replicas of a leaderless group. It changes nothing.
func (a Admin) Remains(ctx context.Context, group string) (Remains, error) {
	return readAs[Remains](ctx, a.conn, "PHONON.RECOVER", group)
}

// AllRemains is [Admin.Remains] for all groups that need a recovery, in the order in which they must be recovered. It
// returns an error if there is none.
func (a Admin) AllRemains(ctx context.Context) ([]Remains, error) {
	return readAs[[]Remains](ctx, a.conn, "PHONON.RECOVER")
}

// RecoverLossless is like [Admin.Recover], but fails unless the recovery can prove that it loses nothing.
func (a Admin) RecoverLossless(ctx context.Context, group, from string) error {
	_, err := a.conn.Do(ctx, "PHONON.RECOVER", group, "FROM", from, "LOSSLESS")
	return err
}

// Recover restarts a group that has lost quorum from the named replica, normally [Remains.From]. Writes that
// only the lost voters had are lost. It fails if another replica is more up to date.
func (a Admin) Recover(ctx context.Context, group, from string) error {
	_, err := a.conn.Do(ctx, "PHONON.RECOVER", group, "FROM", from)
	return err
}

// Clocks compares the clocks of the nodes.
func (a Admin) Clocks(ctx context.Context) (Clocks, error) {
	return readAs[Clocks](ctx, a.conn, "PHONON.CLOCK")
}

// SetTime corrects the wall time of every group in which it is wrong. If dry is set, it only returns the
// changes.
func (a Admin) SetTime(ctx context.Context, dry bool) ([]TimeChange, error) {
	args := []any{"PHONON.CLOCK", "SET"}
	if dry {
		args = append(args, "DRYRUN")
	}
	return readAs[[]TimeChange](ctx, a.conn, args...) // idempotent: a retry finds nothing to correct
}

// HighestToken returns the highest fencing token or generation that any reachable node knows.
func (a Admin) HighestToken(ctx context.Context) (uint64, error) {
	return readAs[uint64](ctx, a.conn, "PHONON.TOKENS")
}

// RaiseTokens makes all later fencing tokens and generations larger than floor, and returns the highest token. It
// cannot be undone.
func (a Admin) RaiseTokens(ctx context.Context, floor uint64) (uint64, error) {
	return readAs[uint64](ctx, a.conn, "PHONON.TOKENS", "ABOVE", wire.Uint(floor)) // idempotent: tokens never fall
}
