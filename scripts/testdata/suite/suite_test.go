// Package suite has the tests on which the tests of the Makefile run "make test".
package suite

import (
	"os"
	"testing"
)

func TestSampleThatPasses(t *testing.T) { t.Log("noise") }

func TestSampleThatSkips(t *testing.T) { t.Skip("its reason") }

//test:long
func TestSampleThatIsLong(*testing.T) {}

func TestSampleThatFailsWithSeed7(t *testing.T) {
	if os.Getenv("TEST_SEED") == "7" {
		t.Error("wrong value")
	}
}

var stuck = make(chan bool)

// The timeout's dump is attributed to the test that printed last, which is not the one that hangs.
func TestSampleThatHangsWithSeed8(t *testing.T) {
	if os.Getenv("TEST_SEED") == "8" {
		t.Parallel()
		t.Log("last words")
		stuck <- true
		select {}
	}
}

func TestSampleThatEndsDuringTheHang(t *testing.T) {
	if os.Getenv("TEST_SEED") == "8" {
		t.Parallel()
		<-stuck
	}
}
