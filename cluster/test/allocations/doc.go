// Package allocations holds the allocations of common operations to a budget. It counts those of the whole process,
// so it must have no other tests. To see the figures:
//
//	go test -v ./cluster/test/allocations
//
// The nodes start in virtual time, on a simulated network. The clients have real sockets, because the server's event
// loop takes no others. While a goroutine waits for a real socket, virtual time stands still. So no heartbeat, timeout
// or election disturbs the measurement, however slow the machine is.
//
// The test needs Linux for the event loop. It is not built with the race detector, under which sync.Pool drops objects
// at random.
package allocations
