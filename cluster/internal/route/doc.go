// Package route finds the group that owns a command's keys, locates its leader, and retries until the outcome
// is known. Package node calls it for every data command. How the leader serves a request is up to
// [group.Group.Submit], which route calls directly or through package rpc.
//
// Requests wait out elections, and retries reuse the request id, so clients see a pause instead of an error and
// nothing is applied twice. Clients are never redirected to another node.
//
// A command passes from [Router.Do] (pipeline.go), which sorts calls into one request per group, to the retry loop
// (request.go), which makes one attempt at a time (attempt.go).
//
// Two more packages belong to this area:
//
//	followerread  serves reads from replicas in this node's region instead of the leader; it uses route
//	sessionlease  the SESSION commands, and opening a session in the groups of its keys; route uses it
//
// Of the other areas, all three may use only those below: peer, for RPC, and group, for the local replicas. They get
// the cluster metadata through interfaces that they declare, and never import control.
package route
