package proctest

import (
	"os"
	"testing"
	"time"
)

func TestCPUTimeGrowsWhileBusy(t *testing.T) {
	before, err := CPUTime(os.Getpid())
	if err != nil {
		t.Fatal(err)
	}
	for began := time.Now(); ; {
		after, err := CPUTime(os.Getpid())
		if err != nil {
			t.Fatal(err)
		}
		if after-before > 10*time.Millisecond {
			return
		}
		if time.Since(began) > 10*time.Second {
			t.Fatalf("a busy process used only %v of CPU time in %v", after-before, time.Since(began))
		}
	}
}
