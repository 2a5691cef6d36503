package client

import (
	"reflect"
	"testing"
)

func TestBatchGrowsToTheClustersLimitOnlyIfItsKeysRecur(t *testing.T) {
	type views struct {
		N int64 `aggregate:"sum"`
	}
	schema, err := newSchema("views", reflect.TypeFor[int](), reflect.TypeFor[views]())
	if err != nil {
		t.Fatal(err)
	}
	const eventRows = 100
	for repeats, want := range map[int]int{1: 16_400, 3: 32_700} {
		s := &sender[int]{cluster: &aggregatorCluster{schema: schema}, batchRows: batchRows, denseRows: denseRows}
		c, e := &chain[int]{}, &rowsEvent[int]{keys: make([]int, eventRows), values: make([]value, eventRows)}
		for event := 0; len(c.sealed) == 0; event++ {
			for i := range e.keys {
				e.keys[i] = event/repeats*eventRows + i
			}
			s.add(c, e, Offset(int64(event)))
		}
		if got := len(c.sealed[0].keys); got != want {
			t.Errorf("with %d events for each key, a batch has %d rows, want %d", repeats, got, want)
		}
	}
}
