package proctest

import (
	"testing"
	"time"
)

func TestTimeoutScalingForCPUContentionIsCapped(t *testing.T) {
	for _, tt := range []struct {
		name              string
		ran, waited, want time.Duration
	}{
		{"no scheduler statistics", 0, 0, time.Second},
		{"idle machine", time.Second, 0, time.Second},
		{"a thread has exited", -time.Second, time.Second, time.Second},
		{"a third of a CPU", time.Second, 2 * time.Second, 3 * time.Second},
		{"hung process", time.Microsecond, 10 * time.Millisecond, 5 * time.Second},
	} {
		if got := stretch(time.Second, tt.ran, tt.waited); got != tt.want {
			t.Errorf("%s: a limit of 1s became %v, want %v", tt.name, got, tt.want)
		}
	}
}

func TestLatenciesPrintAsPercentiles(t *testing.T) {
	var l Latencies
	if got := l.String(); got != "none" {
		t.Errorf("no latencies print as %q", got)
	}
	for i := range 1001 {
		l = append(l, time.Duration(i)*time.Millisecond)
	}
	if got, want := l.String(), "p50 500ms  p99 990ms  p99.9 999ms  max 1s"; got != want {
		t.Errorf("String() = %q, want %q", got, want)
	}
}
