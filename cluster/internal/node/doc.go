// Package node assembles the other areas into a [Node], one process of a phonond cluster, and starts and stops them.
// Packages cluster and launch and the test harness call it. It has no global state, so a test can run many nodes in
// one process.
//
// # Starting
//
// [Start] takes the first four steps and returns; load does steps 1 and 2 for it. finishStart takes the last two in
// the background, where a failure goes to Config.Fatal and [Node.Ready].
//
//  1. openDataDir locks the data directory, and reads the node's identity and what it knows of its peers.
//  2. newNode constructs the parts in dependency order. It starts nothing.
//  3. openClientPorts creates the Redis server, and opens the RESP, HTTP and Sentinel ports. Data commands get LOADING
//     until step 6, but INFO, the probes and the metrics already answer.
//  4. openPeerPorts opens the cluster port, refuses peers that are too old and a second process of this node, records
//     this start on disk, and starts telemetry. A node that is already a member also starts gossip. If the disk is
//     full, this step waits for space in the background.
//  5. join finds the cluster: the node resumes as a member, is admitted, or bootstraps a new cluster with the other
//     configured nodes. It starts gossip if step 4 did not, applies the metadata that it has, and opens its replicas.
//  6. run publishes the router. From that moment the node is running: it routes client commands, and its parts see
//     the replicas. It then serves RPCs and starts the background loops.
//     If an old release has stored the metadata, data commands get LOADING and the controllers wait until a quorum has
//     raised its feature level. An operator can already recover the system group.
//
// The groups of a running node may still lack leaders. [Node.Ready] waits until it can reach one for every group.
//
// A part gets its dependencies when it is constructed. It finds those that do not exist yet in a holder; lateParts
// lists them, with the step that fills each.
//
// # Stopping
//
// [Node.Stop] first announces the shutdown by gossip, releases the read leases, and transfers leadership. [Node.Kill]
// instead closes the cluster port, and allows no time for work in progress. Then both take the same steps:
//
//  1. Cancel the background loops, and wait for an unfinished startup to give up.
//  2. Close the Sentinel port and the Redis server, whose commands use everything else. Until then, RPCs and the
//     exchange of subscriptions go on.
//  3. Report the final log positions to the peers, and close the RPC connections.
//  4. Wait for the log entries in flight.
//  5. Close the gossip, cluster and HTTP ports, and wait for the background loops.
//  6. Close the backup readers and the replicas, and unlock the data directory.
package node
