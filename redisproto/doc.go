// Package redisproto is a node's Redis protocol server; package node starts it and supplies the listeners.
// It reads commands, answers those about the connection or the node, and passes the rest to a [Backend] in
// batches. It never stores keys and knows nothing of the cluster.
//
// The conn_* files serve a connection, cmd_* implement the commands that the node answers itself, and epoll_*
// are the Linux event loop. Package clientconn moves the bytes. The sizes that CONFIG SET accepts are parsed here,
// by the rules of Redis (see [Bytes]), and not by cluster/shared/input.
//
// # Ownership
//
// A [Client] has one owner at a time: its own goroutine, or the event loop. Only the owner reads input, runs commands
// and encodes replies, without locking the client. Other goroutines use its atomic fields, write to its mailbox, and
// read its attributes.
//
// # Lock order
//
// Each component guards its own state. A goroutine that holds a lock may take only locks with a higher number:
//
//  1. hub.mu: the subscribers of each topic. monitors.mu: the MONITOR clients. users.mu: logins and changes of users.
//     attributes.mu: what CLIENT LIST shows of a client.
//  2. mailbox.mu: a client's held messages.
//  3. crypto/tls's locks of a connection.
//  4. clientconn.Queue.mu: a client's unsent bytes.
//  5. registry.mu: the set of clients; a full queue takes it to evict one. The socket's mu in clientconn: its descriptor.
//     All other locks: those of replybudget, lifecycle, trackingTable, tracker, denials, slowlog, latencies and package stats.
//
// The only method of the backend that is called under a lock is [Backend.SetSubscribers], under hub.mu.
package redisproto
