//go:build linux

package main

import (
	"fmt"
	"strings"
)

// baseline is the workload with which the others are compared: one small write.
const baseline = "incr"

// line holds one server's throughput on one workload, relative to redis-server, by number of clients.
type line struct {
	contender, work string
	ratios          []float64
}

// ratioTable tabulates each server's throughput relative to redis-server, if it ran the baseline workload. For
// other workloads it also divides that ratio by the baseline's: below 1, the server does relatively worse on
// that workload.
func ratioTable(clients []int, lines []line) string {
	var b strings.Builder
	fmt.Fprintf(&b, "| ratio to redis-server (and to that of %s), clients |", baseline)
	for _, n := range clients {
		fmt.Fprintf(&b, " %d |", n)
	}
	fmt.Fprintf(&b, "\n|---%s|\n", strings.Repeat("|--:", len(clients)))
	for _, base := range lines {
		if base.work != baseline {
			continue
		}
		for _, l := range lines {
			if l.contender != base.contender {
				continue
			}
			fmt.Fprintf(&b, "| %s, %s |", l.contender, l.work)
			for i, ratio := range l.ratios {
				if fmt.Fprintf(&b, " %.2f", ratio); l.work != baseline {
					fmt.Fprintf(&b, " (%.2f)", ratio/base.ratios[i])
				}
				b.WriteString(" |")
			}
			b.WriteString("\n")
		}
	}
	return b.String()
}
