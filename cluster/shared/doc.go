// Package shared holds small libraries that both the node and the commands in cmd use, which is why they cannot be
// internal. They are not API, and use nothing in cluster/internal.
//
//	atomicfile  replaces a file atomically
//	bulk        paces backups, imports and restores in favour of clients
//	cli         formats help pages and terminal text
//	input       parses what operators type: durations, sizes, addresses, secret files
//	pki         issues certificates, and reads the names in them
package shared
