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
