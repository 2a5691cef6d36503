package proctest_test

import (
	"testing"

	"phonond/scripts/harness/proctest"
)

// TestFreeAddrNeverRepeats: the address of a server that is stopped for a while must not go to another one.
func TestFreeAddrNeverRepeats(t *testing.T) {
	given := map[string]bool{}
	for range 500 {
		addr, err := proctest.FreeAddr()
		if err != nil {
			t.Fatal(err)
		}
		if given[addr] {
			t.Fatalf("%s was given twice", addr)
		}
		given[addr] = true
	}
}
