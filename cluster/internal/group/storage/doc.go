// Package storage manages a node's disk. It opens each replica's Raft log, votes and snapshots, in either
// raft-boltdb or raft-wal, after repairing what those libraries cannot and rejecting corrupt files. It also
// locks the data directory, monitors free space and measures write latency. Packages node and replicamanager open
// the storage, and a group uses it. It never interprets the entries that it stores.
//
// # Files
//
// The layouts use the notation of docs/develop/formats.md.
//
// raft.db is raft-boltdb's file, except that the last vote is one key, "PhononVote" (term u64, then the candidate id),
// instead of "LastVoteTerm" and "LastVoteCand".
//
// "wal/" holds the log in segment files, readable by raft-wal's tools (segment version 0, codec 1). wal-meta.db is a
// bbolt file with two buckets: "wal-meta" lists the segments, and "stable" holds "PhononVote", "CurrentTerm" (u64 le)
// and "PhononSegment".
//
// "PhononSegment" names the last segment whose file reached the disk. Suppose that the newest listed segment has no
// file at startup. If "PhononSegment" names that segment, the file was lost; otherwise it was never created.
//
// A segment's file is named "INDEX-ID.wal", with 20 decimal digits for the index and 16 hex digits for the id, which is
// never reused. Each append writes one atomic batch of frames. The file has 8 MiB, unless its last batch needs more. A
// 32-byte header precedes the frames, each with its data zero-padded to 8 bytes:
//
//	kind    u32 le  1 entry, 2 index (a u32 offset per entry; ends the segment), 3 end of batch
//	number  u32 le  data length; for kind 3, the CRC-32C since the previous batch or the start of the file
//
// "wal/synced" marks the end of a batch that has reached the disk. It is ignored if it is missing or its checksum is
// wrong. Releases up to 0.7.0 leave it as it is, which keeps it true:
//
//	segment  u64 le  the segment's id
//	offset   u64 le  the end of the batch
//	sum      u32 le  the CRC-32C of the other fields
//
// At startup, phonond zeroes the bytes after the last complete batch. It rejects the log if a complete batch follows a
// damaged one, or if the log ends before the mark.
package storage
