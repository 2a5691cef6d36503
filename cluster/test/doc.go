// Package test holds the tests that need the internal packages of a whole node. Tests of real processes are in scripts/lab.
//
//	clustertest    runs a cluster in one process, in virtual time
//	backuptest     takes backups of it, as phononctl does
//	simnet         its network, with partitions and delays
//	simdisk        disks that fail and lose unsynced writes
//	integration    scripted scenarios on such clusters that concern several components
//	sim            the simulator: seeded random faults, and checks of logs and replies
//	allocations    holds the allocations of common operations to a budget
//	reference      generates the reference pages of commands and metrics
//	snapshotbench  measures the snapshots of one replica
//
// They may use everything, and no shipped code may use them.
package test
