package proctest

import (
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
)

// FreeAddr's port range lies below the kernel's ephemeral ports, and apart from those of [ReserveDevPorts].
const (
	firstPort = 11000
	lastPort  = 22999
	blockSize = 200
)

// The blocks of ports for "phonond dev". client/python/tests/harness.py reserves the same blocks in the same way.
const (
	firstDevPort = 3000 // keeps Sentinel's ports below the ephemeral ones
	devBlocks    = 43   // with more, one cluster's gossip ports would be another's HTTP ports
	devBlockSize = 10   // a listener on the last port reserves the block
)

// devOffsets are the distances from a node's client port to each of its ports.
var devOffsets = []int{0, 1000, 1567, 2000, 20000}

// errNoPort is returned if all ports are in use.
var errNoPort = errors.New("no free port found on 127.0.0.1")

// ports tracks the blocks of ports reserved by this process. A stopped server therefore finds its port free on
// restart, even if other test processes start servers meanwhile.
var ports struct {
	sync.Mutex
	claims    []net.Listener // listeners on the first port of each block, which reserve it
	next, end int
}

// FreeAddr returns an address on loopback whose port is free for TCP and UDP. No other call returns
// the same port.
func FreeAddr() (string, error) {
	ports.Lock()
	defer ports.Unlock()
	for {
		if ports.next == ports.end {
			if err := claimBlock(); err != nil {
				return "", err
			}
		}
		addr := loopback(ports.next)
		ports.next++
		if free(addr) {
			return addr, nil
		}
	}
}

// claimBlock reserves another block of ports.
func claimBlock() error {
	for _, block := range rand.Perm((lastPort - firstPort + 1) / blockSize) {
		first := firstPort + block*blockSize
		if claim, err := net.Listen("tcp", loopback(first)); err == nil {
			ports.claims = append(ports.claims, claim)
			ports.next = first + 1
			ports.end = first + blockSize
			return nil
		}
	}
	return errNoPort
}

// ReserveDevPorts returns a value for the --port flag of a "phonond dev" with at most 9 nodes. No other test, in any
// process, gets one of its ports until claim is closed.
func ReserveDevPorts() (port int, claim io.Closer, err error) {
	for _, block := range rand.Perm(devBlocks) {
		port := firstDevPort + block*devBlockSize
		claim, err := net.Listen("tcp", loopback(port+devBlockSize-1))
		if err != nil {
			continue
		}
		if devPortsFree(port) {
			return port, claim, nil
		}
		claim.Close()
	}
	return 0, nil, errNoPort
}

// devPortsFree reports whether the ports of a reserved block are free. Other programs know nothing of the reservation.
func devPortsFree(port int) bool {
	for node := range devBlockSize - 1 {
		for _, offset := range devOffsets {
			if !free(loopback(port + node + offset)) {
				return false
			}
		}
	}
	return true
}

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

func free(addr string) bool {
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		return false
	}
	defer ln.Close()
	pc, err := net.ListenPacket("udp", addr)
	if err != nil {
		return false
	}
	pc.Close()
	return true
}
