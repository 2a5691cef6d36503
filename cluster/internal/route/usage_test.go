package route

import (
	"fmt"
	"testing"
)

func TestUsageCountsCommandsByGroupAndKeyPrefix(t *testing.T) {
	var r Router
	for i := range 10 * sampleEvery {
		r.usage.record("east", calls([]string{"GET", fmt.Sprint("phonon_eu:", i, ".nodelist")}))
	}
	r.usage.record("west", calls([]string{"GET", "plain"}, []string{"DBSIZE"}))
	u := r.Usage()
	if u.Groups["east"] != 10*sampleEvery || u.Groups["west"] != 2 || len(u.Prefixes) != 1 || u.Prefixes["eu:"] != 10 {
		t.Errorf("unexpected usage %+v", u)
	}
}
