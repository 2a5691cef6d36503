package client

import (
	"math"
	"math/big"
	"strings"
	"testing"
	"time"
)

func TestCheckJSONRejectsLossyRecords(t *testing.T) {
	type inner struct{ N int }
	type record struct {
		inner
		At      time.Time
		Raw     []byte
		Any     any
		Text    map[string]string
		Next    *record
		scratch int `json:"-"`
		hidden  int
	}
	cyclic := &record{}
	cyclic.Next = cyclic
	for _, tt := range []struct {
		record record
		want   string
	}{
		{record{inner: inner{1}, At: time.Now(), Raw: []byte{0xff}, Any: 1 << 53, scratch: 1}, ""},
		{record{Any: []any{nil, time.Now(), map[int]bool{1 << 60: true}}}, ""},
		{record{hidden: 1}, "unexported field hidden"},
		{record{Next: &record{hidden: 1}}, "unexported field hidden"},
		{record{Text: map[string]string{"a": "\xff"}}, "not UTF-8"},
		{record{Text: map[string]string{"\xff": "a"}}, "not UTF-8"},
		{record{Any: []int64{1<<53 + 1}}, "would round"},
		{record{Any: math.NaN()}, "cannot encode NaN"},
		{record{Any: func() {}}, "cannot encode a func"},
		{*cyclic, "contains itself"},
	} {
		if err := checkJSON(tt.record); (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("got %v, want %q", err, tt.want)
		}
	}
}

func TestCheckJSONFollowsTheRulesOfEncodingJSON(t *testing.T) {
	type a struct{ N int }
	type b struct{ N int }
	type clash struct {
		a
		b
	}
	type shadow struct {
		*a
		N int
	}
	for want, errs := range map[string][]error{
		"":                 {checkJSON(shadow{N: 1}), checkJSON(shadow{a: &a{}, N: 1}), checkJSON(struct{ Sum big.Int }{*big.NewInt(1)})},
		"shadowed field N": {checkJSON(clash{a: a{1}}), checkJSON(shadow{a: &a{1}})},
		"unexported field": {checkJSON(map[string]big.Int{"not addressable": *big.NewInt(1)})},
	} {
		for i, err := range errs {
			if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
				t.Errorf("case %d: got %v, want %q", i, err, want)
			}
		}
	}
}

func TestPipelineWindowAdaptsToFailuresAndPayloadSize(t *testing.T) {
	var w window
	small, large := result{value: []any{"merged"}}, result{value: []any{"changed", strings.Repeat("x", 100_000)}}
	for i, step := range []struct {
		result
		want int
	}{{small, 1024}, {result{err: ErrUnknownOutcome}, 128}, {large, 32}, {large, 32}, {small, 64}} {
		if w.observe([]result{step.result}); w.size() != step.want {
			t.Errorf("step %d: the window is %d, want %d", i, w.size(), step.want)
		}
	}
}

func TestCacheTypeNameIncludesGoTypeAndKeyPrefix(t *testing.T) {
	type views map[string]int
	for got, want := range map[string]string{
		recordTypeOf[views](CacheOptions{Prefix: "a."}):               "go:views:a.",
		recordTypeOf[*views](CacheOptions{Prefix: "b."}):              "go:views:b.",
		recordTypeOf[[]int](CacheOptions{Prefix: "a."}):               "go:[]int:a.",
		recordTypeOf[views](CacheOptions{Prefix: "a.", Type: "hits"}): "go:hits:a.",
	} {
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if long := recordTypeOf[views](CacheOptions{Prefix: strings.Repeat("p", 300)}); len(long) > maxRecordType {
		t.Errorf("record type has %d bytes, more than maxRecordType", len(long))
	}
}

func TestMergeDeduplicationKeyHasHashTagOfMergedKey(t *testing.T) {
	for resource, want := range map[string]string{"a.b": "phonon_{a.b}.receipt.o", "a{b}c": "phonon_a{b}c.receipt.o", "a{b": "phonon_{a{b}.receipt.o", "a}b": "", "a{}b": ""} {
		if got := (&Reference{resource: resource, owner: "o"}).receiptKey(); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
