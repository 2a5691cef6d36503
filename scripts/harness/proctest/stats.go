package proctest

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"phonond/redisproto/resp"
)

// Entries returns the number of entries in the logs of all groups.
func (c *Cluster) Entries() (n int64, err error) {
	last := map[string]int64{}
	for _, node := range c.Nodes() {
		list, err := node.Replicas()
		if err != nil {
			return 0, err
		}
		for _, r := range list {
			last[r.Group] = max(last[r.Group], r.Index)
		}
	}
	for _, index := range last {
		n += index
	}
	return n, nil
}

// Memory is a node's memory in bytes: used_memory from INFO, and the resident set size.
type Memory struct{ Used, Resident int64 }

// Memory returns the memory of the nodes, by their ids.
func (c *Cluster) Memory() (map[string]Memory, error) {
	by := map[string]Memory{}
	for _, n := range c.Nodes() {
		resident, err := n.Resident()
		if err != nil {
			return nil, err
		}
		used, err := Info(n.Call, "memory", "used_memory")
		if err != nil {
			return nil, err
		}
		by[n.ID] = Memory{Used: int64(used), Resident: resident}
	}
	return by, nil
}

// Usage returns the total number of log entries, and the CPU time used by all nodes.
func (c *Cluster) Usage() (entries int64, used time.Duration, err error) {
	if entries, err = c.Entries(); err != nil {
		return 0, 0, err
	}
	for _, n := range c.Nodes() {
		for _, field := range []string{"used_cpu_user", "used_cpu_sys"} {
			seconds, err := Info(n.Call, "cpu", field)
			if err != nil {
				return 0, 0, err
			}
			used += time.Duration(seconds * float64(time.Second))
		}
	}
	return entries, used, nil
}

// Resident returns the resident set size of the node's process, in bytes.
func (n *Node) Resident() (int64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", n.Pid()))
	if err != nil {
		return 0, err
	}
	fields := strings.Fields(string(text))
	if len(fields) < 2 {
		return 0, errors.New("malformed /proc/PID/statm: " + string(text))
	}
	pages, err := strconv.ParseInt(fields[1], 10, 64)
	return pages * int64(os.Getpagesize()), err
}

// Info returns a numeric field of INFO. do sends a command to the server, as [Node.Call] does.
func Info(do func(...string) (resp.Value, error), section, field string) (float64, error) {
	v, err := do("INFO", section)
	if err != nil {
		return 0, err
	}
	_, text, _ := strings.Cut(v.Str, "\n"+field+":")
	text, _, _ = strings.Cut(text, "\r")
	return strconv.ParseFloat(text, 64)
}

// LiveMemory makes the server at addr release its garbage, and returns its used_memory in bytes.
func LiveMemory(addr string) (float64, error) {
	do := func(args ...string) (resp.Value, error) { return Call(addr, args...) }
	if _, err := do("MEMORY", "PURGE"); err != nil {
		return 0, err
	}
	return Info(do, "memory", "used_memory")
}

// Quantile sorts values and returns their q-quantile: the median for 0.5, the maximum for 1. It returns
// zero if there are no values.
func Quantile[T cmp.Ordered](values []T, q float64) (v T) {
	if len(values) == 0 {
		return v
	}
	slices.Sort(values)
	return values[min(int(q*float64(len(values))), len(values)-1)]
}

// Latencies is a sample of durations. It prints as its main percentiles.
type Latencies []time.Duration

func (l Latencies) String() string {
	if len(l) == 0 {
		return "none"
	}
	at := func(q float64) time.Duration { return Quantile(l, q).Round(time.Microsecond) }
	return fmt.Sprintf("p50 %v  p99 %v  p99.9 %v  max %v", at(0.5), at(0.99), at(0.999), at(1))
}
