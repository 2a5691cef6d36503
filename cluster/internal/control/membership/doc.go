// Package membership bootstraps a cluster and admits, replaces and removes its nodes. It also owns the member
// identity in a node's data directory, detects stale copies of that directory, and coordinates recovery from a
// loss of quorum. Packages node, admin and replicamanager call it. It never changes a group's Raft configuration:
// it changes the cluster metadata, and package rebalance follows.
//
// # Hello
//
// A hello is how nodes introduce themselves, to bootstrap, to join or after a start. It has one request and one reply,
// each a u32 length of at most 1 MiB and JSON:
//
//   - node: the sender's id, region, identity, incarnation, addresses and version
//   - settings: the bootstrap settings by name
//   - features: the highest supported feature level; a node below [feature.Lowest] is rejected
//   - cluster: the cluster id, if any
//   - life, epoch: the recovery generation ("born") and the "epoch" of the sender's system state
//   - waiting: the sender has restarted, and may have missed a recovery
//   - positions: as in positions.json
//   - clock: reply: the node's clock reading
//   - latest: reply: the system state, if the caller's is older
//   - genesis: reply to a member: cluster.json
//   - wait, refused: reply: why the caller is not yet a member, or is rejected
//   - replaced: reply: the caller must exit for good
//
// A hello whose preamble has "startup" as its "group" asks why a node has not started, and has no request. The reply is
// at most 1,024 bytes of text, ended by closing the connection. It says what the node waits for, and is empty if the
// node is running. A node that starts on a full disk serves only this kind of hello.
//
// # Files
//
// These JSON files in the data directory record a node's membership:
//
//   - node.json: "node", "region", "seat" (the member identity: 32 random hex digits per directory), "incarnation"
//     (counts starts), "groups" and "dropped" (directories of current and removed replicas), "fenced" (those
//     current ones that a recovery has fenced), "promise" (the longest lease that its replicas may have granted),
//     "cluster_addr" (of its last start)
//   - cluster.json: the genesis: "state", the system state at bootstrap or join; "seed", the two secret hash seeds; for
//     a joined node, its replicas' "numbers"
//   - nodes.json: the address book: "version" 1, and "members" with "id", "region", "cluster_addr", "resp_addr",
//     "gossip_addr", "version", "incarnation"
//   - positions.json: the other nodes' progress, by identity and group: "vote", the latest term in which the replica
//     may have voted, and "term" and "index" of its last committed entry (ADR 21)
package membership
