//go:build linux

package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"phonond/scripts/harness/proctest"
)

// cost is work done by all nodes of a cluster. Unlike time, it hardly depends on what else the machine does.
type cost struct {
	allocations, bytes float64
	instructions       float64 // in user space; 0 if the machine cannot count them
}

// medianOfCosts returns the median of each figure.
func medianOfCosts(costs []cost) cost {
	var allocations, bytes, instructions []float64
	for _, c := range costs {
		allocations = append(allocations, c.allocations)
		bytes = append(bytes, c.bytes)
		instructions = append(instructions, c.instructions)
	}
	return cost{proctest.Quantile(allocations, 0.5), proctest.Quantile(bytes, 0.5), proctest.Quantile(instructions, 0.5)}
}

// instructionsUncounted returns why this machine cannot count instructions, or nil if it can.
func instructionsUncounted() error {
	c, err := openCounter(instructionsEvent, []int{unix.Getpid()})
	c.close()
	return err
}

// costOf returns what the cluster spends on each operation of work, which returns their number.
func (t *testCluster) costOf(ctx context.Context, work func() (operations int, err error)) (cost, error) {
	before, err := t.allocated(ctx)
	if err != nil {
		return cost{}, err
	}
	var instructions counter
	if instructionsUncounted() == nil {
		if instructions, err = openCounter(instructionsEvent, t.pids()); err != nil {
			return cost{}, err
		}
		defer instructions.close()
	}
	operations, err := work()
	if err != nil {
		return cost{}, err
	}
	executed, err := instructions.read()
	if err != nil {
		return cost{}, err
	}
	after, err := t.allocated(ctx)
	n := float64(operations)
	return cost{(after.allocations - before.allocations) / n, (after.bytes - before.bytes) / n, executed / n}, err
}

// allocated returns what the nodes have allocated since they started. Every release has these metrics.
func (t *testCluster) allocated(ctx context.Context) (sum cost, err error) {
	for _, n := range t.cluster.Nodes() {
		page, err := t.get(ctx, n, "/metrics")
		if err != nil {
			return cost{}, err
		}
		allocations, err := metricValue(string(page), "go_memstats_mallocs_total")
		if err != nil {
			return cost{}, err
		}
		bytes, err := metricValue(string(page), "go_memstats_alloc_bytes_total")
		if err != nil {
			return cost{}, err
		}
		sum.allocations += allocations
		sum.bytes += bytes
	}
	return sum, nil
}

// metricValue returns the value of a metric without labels, from a page in the text format of Prometheus.
func metricValue(page, name string) (float64, error) {
	for line := range strings.Lines(page) {
		if value, ok := strings.CutPrefix(line, name+" "); ok {
			return strconv.ParseFloat(strings.TrimSpace(value), 64)
		}
	}
	return 0, fmt.Errorf("the node has no metric %s", name)
}

// perOperation follows the name of a workload in the title of a [costTable] of [costRows].
const perOperation = " per operation on all nodes, clients"

// costRow is a row of a [costTable].
type costRow struct {
	label string
	cost
}

// costRows returns a row for each phonond among the workers. The other servers have no cost.
func costRows(all []worker, results []result, clients int) (rows []costRow) {
	for i, r := range results {
		if r.cost != (cost{}) {
			rows = append(rows, costRow{fmt.Sprint(all[i].name, ", ", clients), r.cost})
		}
	}
	return rows
}

// costTable formats the costs of a workload. If uncounted is not nil, a remark replaces the column of instructions.
func costTable(title string, rows []costRow, uncounted error) string {
	var b strings.Builder
	fmt.Fprintf(&b, "| %s | allocations | allocated bytes |", title)
	if uncounted == nil {
		b.WriteString(" instructions |\n|---|--:|--:|--:|\n")
	} else {
		b.WriteString("\n|---|--:|--:|\n")
	}
	for _, r := range rows {
		if fmt.Fprintf(&b, "| %s | %.1f | %.0f |", r.label, r.allocations, r.bytes); uncounted == nil {
			fmt.Fprintf(&b, " %.0f |", r.instructions)
		}
		b.WriteString("\n")
	}
	if uncounted != nil {
		fmt.Fprintf(&b, "\nThis machine cannot count instructions: %v\n", uncounted)
	}
	return b.String()
}
