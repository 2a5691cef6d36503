package proctest

import (
	"errors"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
)

// FreeAddr's port range lies below the kernel's ephemeral ports, and below the range that [StartDev] uses.
const (
	firstPort = 11000
	lastPort  = 22999
	blockSize = 200
)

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
