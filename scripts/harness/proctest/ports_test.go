package proctest_test

import (
	"testing"

	"phonond/scripts/harness/proctest"
)

// A stopped server's address must not be handed to another server.
func TestFreeAddrNeverRepeats(t *testing.T) {
	given := map[string]bool{}
	for range 500 {
		addr, err := proctest.FreeAddr()
		if err != nil {
			t.Fatal(err)
		}
		if given[addr] {
			t.Fatalf("FreeAddr returned %s twice", addr)
		}
		given[addr] = true
	}
}

// Clusters that start at the same time must not share a port, although none of them listens yet.
func TestReservedDevPortsDoNotOverlap(t *testing.T) {
	given := map[int]bool{}
	for range 15 { // leaves most blocks to other tests
		first, claim, err := proctest.ReserveDevPorts()
		if err != nil {
			t.Fatal(err)
		}
		defer claim.Close()
		for node := range 9 {
			for _, standard := range []int{6379, 7379, 7946, 8379, 26379} {
				port := first + node + standard - 6379
				if given[port] {
					t.Fatalf("port %d is in two blocks", port)
				}
				given[port] = true
			}
		}
	}
}
