package placement

import (
	"strconv"
	"strings"
)

// mark separates the node ID from the number in a replica's name. Node IDs cannot contain it.
const mark = "#"

// ReplicaName returns the name of a node's replica, which is its Raft ID and address. number is 0 for the
// cluster's initial replicas, and unique for every later one. So a node whose disk was replaced never receives
// RPCs meant for its lost replica, which an empty replica would answer as if it had never voted.
func ReplicaName(node string, number uint64) string {
	if number == 0 {
		return node
	}
	return node + mark + strconv.FormatUint(number, 10)
}

// ReplicaNumber returns the number of a replica.
func ReplicaNumber(name string) uint64 {
	_, text, _ := strings.Cut(name, mark)
	number, _ := strconv.ParseUint(text, 10, 64) // 0 if the name has no number
	return number
}

// ReplicaNode returns the node of a replica.
func ReplicaNode(name string) string {
	node, _, _ := strings.Cut(name, mark)
	return node
}

// ReplicaDir returns the name of a replica's directory: the group's name, plus the replica's number if it has one.
func ReplicaDir(group, name string) string {
	return group + strings.TrimPrefix(name, ReplicaNode(name))
}

// ParseReplicaDir returns the group and the number of the replica in a directory.
func ParseReplicaDir(dir string) (group string, number uint64, err error) {
	group, text, numbered := strings.Cut(dir, mark)
	if numbered {
		number, err = strconv.ParseUint(text, 10, 64)
	}
	return group, number, err
}
