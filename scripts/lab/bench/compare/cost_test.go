//go:build linux

package main

import (
	"errors"
	"testing"
)

func TestCostTableHasMediansOfEachBuildAndInstructionsOnlyIfCounted(t *testing.T) {
	rounds := []result{{cost: cost{50, 9000, 7e4}}, {cost: cost{41.5, 1000, 9e4}}, {cost: cost{40, 2000, 6e4}}}
	rows := costRows([]worker{{name: "redis-server"}, {name: "phonond"}}, []result{{perSecond: 1}, median(rounds)}, 64)
	const counted = `| pair per operation on all nodes, clients | allocations | allocated bytes | instructions |
|---|--:|--:|--:|
| phonond, 64 | 41.5 | 2000 | 70000 |
`
	if got := costTable("pair"+perOperation, rows, nil); got != counted {
		t.Errorf("%s", got)
	}
	const uncounted = `| pair per operation on all nodes, clients | allocations | allocated bytes |
|---|--:|--:|
| phonond, 64 | 41.5 | 2000 |

This machine cannot count instructions: no counter
`
	if got := costTable("pair"+perOperation, rows, errors.New("no counter")); got != uncounted {
		t.Errorf("%s", got)
	}
}

func TestMetricIsFoundByItsWholeName(t *testing.T) {
	const page = "# HELP bytes Some.\nbytes_total 7\nbytes 1.234567e+06\n"
	if v, err := metricValue(page, "bytes"); v != 1234567 || err != nil {
		t.Errorf("bytes: %v, %v", v, err)
	}
	if v, err := metricValue(page, "total"); err == nil {
		t.Errorf("a missing metric has the value %v", v)
	}
}

func TestAloneRefusesWorkloadsThatHaveTheirOwnTable(t *testing.T) {
	if _, err := parse([]string{"-alone", "-work", "pair,tls-cycle"}); err != nil {
		t.Error(err)
	}
	if _, err := parse([]string{"-alone", "-work", "pair,lock"}); err == nil {
		t.Error("lock is accepted, but needs redis-server and etcd")
	}
}
