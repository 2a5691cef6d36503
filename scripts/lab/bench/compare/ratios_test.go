//go:build linux

package main

import "testing"

func TestBenchmarkTableShowsRatiosToBaselineWorkload(t *testing.T) {
	got := ratioTable([]int{1, 64}, []line{
		{"phonond", "xadd", []float64{0.25, 0.3}},
		{"phonond", "incr", []float64{0.2, 0.4}},
		{"etcd", "pair", []float64{0.1, 0.1}}, // etcd did not run the baseline workload
		{"older", "incr", []float64{0.1, 0.5}},
		{"older", "xadd", []float64{0.1, 0.25}},
	})
	const want = `| ratio to redis-server (and to that of incr), clients | 1 | 64 |
|---|--:|--:|
| phonond, xadd | 0.25 (1.25) | 0.30 (0.75) |
| phonond, incr | 0.20 | 0.40 |
| older, incr | 0.10 | 0.50 |
| older, xadd | 0.10 (1.00) | 0.25 (0.50) |
`
	if got != want {
		t.Errorf("%s", got)
	}
}

func TestEntryIDParsesXReadGroupReply(t *testing.T) {
	reply := "*1\r\n*2\r\n$4\r\njobs\r\n*1\r\n*2\r\n$15\r\n1700000000000-0\r\n*2\r\n$3\r\njob\r\n$1\r\nx\r\n"
	if id := entryID([]byte(reply)); id != "1700000000000-0" {
		t.Errorf("%q", id)
	}
}
