// Package provision implements "phonond init", "phonond cert" and "phonond install", which generate and install
// a cluster's configuration, certificates and secrets. Only cmd/phonond calls it. It never contacts a node.
//
// # Files
//
// "phonond init" keeps its input in a file cluster.json, which is unrelated to the one in a data directory. The file
// has "version" (1), "cluster", "days", "clients", "settings" (from "--set"), and "nodes", whose order gives that of
// the regions. Each node has "id", "region", "hosts" (peers dial the first), "port" (omitted if 6379), and optionally
// "client_address" and "sentinel_address".
//
// "init" rejects unknown versions and fields. testdata/cluster-v1.json is the golden file.
//
// secrets.json lets "phonond install" tell which copy of a secret is newer. It lies beside cluster.json, and in each
// node's directory. It has "version" (1) and "files", which lists for each secret the SHA-256 of every content that it
// has had, oldest first. Before hashing, a byte order mark, CRs before LFs and final newlines are removed.
// secrets-v1.json is the golden file. "install" writes secrets.json last, so that a rerun after a crash still installs
// the remaining files.
//
// The first line of a generated phonond.yaml or backup.conf ends with a checksum of the rest of the file, by which
// "init" notices edits. The checksum is the first six bytes of the SHA-256, in hex.
//
// "init" writes its output to ".staging". It then renames the secrets, cluster.json, "nodes" and "clients" into place,
// in that order. Meanwhile, the old "nodes" and "clients" are kept as ".replaced-nodes" and ".replaced-clients". If
// "init" crashes, its next run moves these two back.
package provision
