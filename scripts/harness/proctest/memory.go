package proctest

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
)

// LimitMemory returns an [Options.Host] that stands in for containers of the given size. A node has the GOMEMLIMIT that
// it would derive from a container's limit, and dies if it maps more than mappedMiB. It needs Linux.
//
// Unlike a container's limit, mappedMiB also counts memory that is not resident: over 100 MiB that are never touched,
// such as the stacks of threads, and the holes that Go has returned to the system.
func LimitMemory(containerMiB, mappedMiB int) func(node, region string) (Host, error) {
	script := fmt.Sprintf(`ulimit -d %d && GOMEMLIMIT=%dMiB exec "$0" "$@"`, mappedMiB<<10, containerMiB*3/4)
	return func(string, string) (Host, error) { return Host{Enter: []string{"sh", "-c", script}}, nil }
}

var peakRSS = regexp.MustCompile(`VmHWM:\s+(\d+) kB`)

// PeakResident returns the largest resident set size that the node's process has had, in bytes. It needs Linux.
func (n *Node) PeakResident() (int64, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.Pid()))
	if err != nil {
		return 0, err
	}
	m := peakRSS.FindSubmatch(status)
	if m == nil {
		return 0, fmt.Errorf("no VmHWM in /proc/PID/status of %s", n.ID)
	}
	kib, err := strconv.ParseInt(string(m[1]), 10, 64)
	return kib << 10, err
}
