// Package rpc carries all traffic between nodes except Raft's own and gossip, multiplexed over one connection
// per peer and direction. It never chooses a leader and never retries; package route does both.
//
// There are two styles of RPC:
//
//   - [Peers.Call] blocks until the reply arrives. The handler runs on its own goroutine and may be slow.
//   - [Peers.Notify] never blocks. The receiver handles notifications in order on the connection's reader, and
//     the acknowledgement goes to a callback.
//
// Forwarded client requests ([Peer.Forward]) and the RPCs between replicas ([Peers.ForGroup]) are sent and
// handled like notifications, in frames of their own.
//
// # Frames
//
// The layouts use the notation of docs/develop/formats.md. Package oplog describes requests and calls, and package resp
// values.
//
// A frame is "length u32" (of the rest, at most 80 MiB), "type u8", "id u64" and a payload. A reply carries its
// request's id. In the payloads below, "group" is a str with the group's name. If the group has been recovered, the
// name is followed by "#" and the group's "born", which identifies the recovery. A receiver that knows of a later
// recovery replies with error 7 (no such replica). The types and their payloads are:
//
//   - 1 write: "group", a request
//   - 2 read: "group", calls as in a request
//   - 3 reply: see below
//   - 4 call: "method str", then its argument
//   - 5 ping: nothing; with id 0, also a control message
//   - 6 retry: as 1, when an earlier attempt may have been applied
//   - 7 heartbeat: "group str", "replica str", then u8 1 to request a lease grant
//   - 8 wait: "timed out u8", "waited uv" (µs), "group", a wait request; answered when served or cancelled. Here the
//     request's field "acked" carries a term instead: the latest in which the sender knew of a leader, and at least 1.
//     The leader of a later term replies with error 1 (not the leader).
//   - 9 cancel: nothing; cancels the wait with this id, and has no reply
//   - 10 broadcast: "node str", "proposer u64", "[kind u8, channel str, payload str]"; kind 1 is a shard channel. An
//     empty list may be followed by the messages of a group's entries: "group str", the sender's
//     replica "number uv", the position at which its previous broadcast has ended, and then to the end a position and
//     a list of messages. A position is "entry uv" and "part uv", which is 2^31-1 for an entry's last. The reply is the
//     position up to which the node has delivered
//   - 11 reply chunk: for replies above 64 KiB: first the maximum length (u64), then the chunks, interleaved with other
//     replies. A type 3 frame with the last chunk, or empty, ends it
//   - 12 everywhere: "group str", "replica str", a lease message
//   - 13 read part, from feature level 10: "part uv", "large uv", then as 2. The leader stops before a reply that would
//     take the replies' memory above "part" bytes, unless it is among the first "large" ones, or for which it has no
//     room. The remaining values are of kind 0
//
// A frame from a broken connection can arrive after frames from the new connection. So that the receiver can detect
// this, the frame ids of waits and broadcasts from one run of a node (one "proposer") keep increasing across
// reconnects. The receiver rejects such a frame if it has already seen a higher id. Broadcasts are delivered in id
// order.
//
// # Control and lease messages
//
// A control message is the payload of a ping with id 0, and consists of a kind and its fields. It is handled before any
// later frame. A node ignores the kinds that it does not know.
//
//   - 1 greeting: the first frame of a connection. Without it, release 0.7.0 sends no frames of type 11
//   - 2 recovery: the system state from which the sender learned of its latest recovery. It is sent once per connection
//     and recovery, before the next request. The node that answers requests on the connection sends its own state as
//     the trailing data of a reply with id 0
//   - 3 origin: "group str" and "number uv" of the replica whose writes the following broadcasts report. For PUBLISH in
//     a transaction with keys, the number is the group's "born". The group is empty for any other PUBLISH, and on a new
//     connection. A broadcast from a replaced replica is rejected with error 7
//
// A lease message, the end of a frame of type 12, manages a replica's lease for reading "everywhere" keys (ADR 33). It
// is a zero byte followed by a kind and uv fields.
//
//   - 1 request, 2 release: the holder's random id, then its replica's name
//   - 3 intents: the term's first entry, the term, the announcement number, the entry up to which closed intents wrote,
//     then the open buckets as u16. The reply is the holder's id (u64)
//   - 4 grant: the lease duration in ns, the clock, then a message of kind 3
//
// # Methods
//
// A frame of type 4 calls one of these methods. Arguments and results are JSON or text unless noted:
//
//   - status, features, mirror, usage, trips: the node's replicas, feature level, mirror state, key usage, round-trip
//     times
//   - node: the node's "uptime", failed "links", "relays", why it is "unready", and its "passwords" as HMAC-SHA256
//     under the cluster id
//   - heard: for a list of nodes, the ns since the node last heard from each, after calling them
//   - transfer: transfer leadership
//   - follow: adopt the system state with that epoch
//   - clock: "wall", and the wall time of the "groups" that the node leads
//   - backup: fetch a block
//   - traffic: the number of commands in the last second to which bulk work yields
//   - position: report "seat", "reach" (as in positions.json), "life" and "epoch"
//   - kill-scripts: stop long scripts; the reply is empty if there are none
//   - end, rescue: "end" reports where a replica's log ends; "rescue" recovers "system" from that replica
//   - pubsub: the arguments of PUBSUB as str; returns one value
//   - subscribers: an update of the sender's subscriber counts: "node str", "stream uv", "number uv", u8 1 if more of
//     the same change follows, then to the end "kind u8" (0 channel, 1 shard channel, 2 pattern), "name str",
//     "count uv" (0 removes). Update 0 is empty and opens a stream; the next ones carry the whole table, then changes.
//     An update out of sequence fails
//   - subscribers-lease: "node str", and the "stream uv" whose whole table it has, or 0. Returns nothing, or the byte
//     1: for one second, the replying node confirms no subscription that the caller has not acknowledged
//   - near: a local read: "group str", minimum "epoch uv" and "index uv", u8 1 for "everywhere" keys, calls. Returns
//     nothing, or "age uv" (ns), "epoch uv", "index uv" and values
//   - sentinel.poll: returns "leads", the "generation" and "term" of each group that the node leads; its "sentinel" and
//     "replica" addresses; the "substitute", a node to which sentinels should refer clients while this node's client
//     port is unreachable; and the groups that its sentinel reports as "down". It waits up to 0.5 s while "leads"
//     equals the argument "known". The caller, "from", also passes which nodes' client ports it has "reached", and the
//     groups for which it has "referred" clients to the node.
//   - changes: asks for changed keys, and waits up to one second for some. Its arguments "feed" and "after" are the
//     feed and the position from the last reply, initially 0. Returns one list: the feed, the next position, 1 if any
//     key may have changed, the groups led, and the changed keys, each with its writer's mark or an empty string
//
// # Replies
//
// A reply is "error u8", "leader str" (the node that the sender believes to lead), "[value]" if the error is 0, and
// trailing data:
//
//   - for a call, its result;
//   - for a request with scripts, the byte 1, which says that no value is a redirect (see below);
//   - for a heartbeat, "term uv", "applied uv", "clock v", "disk level u8" (0 ok, 1 low, 2 full), "free uv", and
//     "bytes until full uv". If a lease is granted or the disk is very slow, "lease uv" follows (ns, 0 for none). If
//     the disk is very slow, the byte 1 follows that;
//   - for a broadcast, each message's subscriber count (uv);
//   - for error 1 (not the leader), optionally the "term uv" of the node in "leader";
//   - for error 10 (no disk space), the disk level (u8) and the names of the nodes that lack space.
//
// The error gives the request's outcome:
//
//   - not applied: 1 not the leader, 3 overloaded, 4 unknown proposer, 5 read conflict, 7 no such replica, 8 malformed
//     request or unknown command, 10 no disk space, 11 wait cancelled, 12 out of memory
//   - unknown: 2 leadership lost, 6 group stopped
//   - applied: 9 replies too large
//
// If a call's keys have migrated, its value in the reply is a redirect: an error that starts with "ELSEWHERE ". It
// gives the latest migration's number, the replying group, and the slot below which that group has closed its keys. A
// script can return the same text, so the trailing byte 1 marks the replies of scripts.
package rpc
