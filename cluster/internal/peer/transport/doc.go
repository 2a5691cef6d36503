// Package transport multiplexes all node-to-node connections onto one port: Raft traffic, forwarded commands,
// and the bootstrap messages of nodes without a cluster. Each connection starts with mutual TLS and a preamble
// that names both nodes, the cluster, the service and the group. On a mismatch, the acceptor rejects
// the connection before reading any service data, and the dialler gets the reason as an error.
//
// Each node has one [Mux], from which its Raft groups and peer connections get their listeners and connections.
// The Mux never reads or writes service data, and never redials after an error. It chooses the path of each
// connection: while the direct link to a member fails, a third member relays (docs/develop/adr/0044-relays.md).
//
// # Preamble
//
// The layouts use the notation of docs/develop/formats.md. The dialer starts every connection with:
//
//	magic    "PHND"
//	version  u8        1
//	service  u8        1 Raft (then the library's msgpack), 2 RPC, 3 hello, 4 probe, 5 relay
//	cluster  16 bytes  zero before bootstrap
//	epoch    u64       always 0
//	group, from, region, to   each a u8 length and bytes
//
// "group" is empty, with three exceptions: for Raft it names the group, for a relay it names the destination node, and
// for a hello (see package membership) it can be "startup". "from" and "region" are the dialer's. "to" names the node
// that is dialed or, for Raft, the replica; only a hello may leave it empty. Names have at most 64 bytes, and replica
// names at most 85.
//
// The reply is a u8: 0 accepted, 1 bad preamble or version, 2 wrong cluster, 3 wrong node, 4 another node's
// certificate, 5 no such service or group, 6 stale epoch, 7 too many connections. A rejection adds the listener's epoch
// (u64) and a message (u16 length, at most 512), and closes the connection.
//
// # Probe and relay
//
// A probe tests a link: the dialer sends 10,240 bytes, and the listener echoes them. The dialer may then send the byte
// 1, to say that it has given up another path to the listener, direct or relayed. The listener then closes those of the
// dialer's connections that have been silent for a second.
//
// A relay (ADR 44) is a node that forwards a connection to another node, the destination. After it has accepted the
// preamble, it sends one more u8: 0 connected, 1 denied, 2 destination unreachable, 3 destination refused the
// connection. After 0 it copies bytes both ways, and the dialer starts over with TLS and a preamble for the
// destination.
package transport
