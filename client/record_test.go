package client

import (
	"encoding/json"
	"errors"
	"math"
	"math/big"
	"reflect"
	"strconv"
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
		err := checkJSON(tt.record)
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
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
		"": {
			checkJSON(shadow{N: 1}),
			checkJSON(shadow{a: &a{}, N: 1}),
			checkJSON(struct{ Sum big.Int }{*big.NewInt(1)}),
		},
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

func isVerbatim[T any]() bool { return newCodec(Update[T]{}, CacheOptions{}).verbatim }

func TestOnlyValuesThatNeedNoCheckAndNoCopyAreAdoptedVerbatim(t *testing.T) {
	type counts struct{ Views, Clicks uint32 }
	for name, tt := range map[string]struct{ got, want bool }{
		"integer":          {isVerbatim[int64](), true},
		"nested struct":    {isVerbatim[struct{ Today counts }](), true},
		"float":            {isVerbatim[struct{ Sum float64 }](), false},
		"string":           {isVerbatim[string](), false},
		"unexported field": {isVerbatim[struct{ n int }](), false},
		"embedded pointer": {isVerbatim[struct{ *counts }](), false},
		"map":              {isVerbatim[map[int]int](), false},
	} {
		if tt.got != tt.want {
			t.Errorf("%s: verbatim = %t, want %t", name, tt.got, tt.want)
		}
	}
}

func TestPipelineWindowAdaptsToFailuresAndPayloadSize(t *testing.T) {
	var w window
	small, large := result{value: []any{"merged"}}, result{value: []any{"changed", strings.Repeat("x", 100_000)}}
	for i, step := range []struct {
		result
		want int
	}{
		{small, 1024},
		{result{err: ErrUnknownOutcome}, 128},
		{large, 32},
		{large, 32},
		{small, 64},
	} {
		w.observe([]result{step.result})
		if w.size() != step.want {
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

func TestCopyOfRecordSharesNoMemory(t *testing.T) {
	type part struct{ List []int }
	type count *int
	type record struct {
		part
		Map     map[string][]int
		Pointer *part
		Named   count
		Any     any
		Array   [1]part
		At      time.Time
		Logger  *strings.Builder `json:"-"`
	}
	build := func() record {
		return record{
			part:    part{[]int{1}},
			Map:     map[string][]int{"a": {1}},
			Pointer: &part{[]int{1}},
			Named:   new(1),
			Any:     map[string]any{"n": 1, "list": []int{1}},
			Array:   [1]part{{[]int{1}}},
			At:      time.Unix(1, 0),
		}
	}
	codec, original := newCodec(Update[record]{}, CacheOptions{}), build()
	original.Logger = &strings.Builder{}
	own, err := codec.adopt(original)
	if err != nil || own.Logger != original.Logger {
		t.Fatalf("error %v; the omitted field is shared: %t", err, own.Logger == original.Logger)
	}
	original.List[0] = 2
	original.Map["a"][0] = 2
	original.Pointer.List[0] = 2
	*original.Named = 2
	original.Array[0].List[0] = 2
	original.Any.(map[string]any)["list"].([]int)[0] = 2
	own.Logger = nil
	if !reflect.DeepEqual(own, build()) {
		t.Errorf("the copy has changed to %+v", own)
	}

	sum, sums := big.NewInt(1), newCodec(Update[*big.Int]{}, CacheOptions{}) // its digits are unexported
	ownSum, err := sums.adopt(sum)
	sum.SetInt64(2)
	if err != nil || ownSum.Int64() != 1 {
		t.Errorf("the copy of a big.Int is %v, %v", ownSum, err)
	}
}

// lenient drops unknown fields in a way that DisallowUnknownFields cannot see.
type lenient struct{ A int }

func (l *lenient) UnmarshalJSON(b []byte) error {
	type plain lenient
	return json.Unmarshal(b, (*plain)(l))
}

func TestDecodingNoticesUnknownFields(t *testing.T) {
	type item struct{ N int }
	type record struct {
		Count  int    `json:"count,omitempty"`
		Text   string `json:",omitempty"`
		Inner  item   `json:",omitzero"`
		List   []item
		Map    map[string]item
		Custom lenient
		Any    any
	}
	codec := newCodec(Update[record]{}, CacheOptions{RetiredFields: []string{"old", "map.*.Old", "List.old"}})
	for payload, want := range map[string]string{
		`{}`: "",
		`{"COUNT": 1, "Any": {"free": [{"form": 1}]}}`:                          "",
		`{"count": 0, "Text": "", "Inner": {"N": 0}, "new": null, "more": []}`:  "",
		`{"old": {"a": 1}, "Map": {"k": {"old": 1}}, "List": [{}, {"Old": 1}]}`: "",
		`{"new": 1}`:                    "new",
		`{"count": 0, "new": false}`:    "new",
		`{"set": {"a": {}}}`:            "set",
		`{"Inner": {"N": 0, "new": 0}}`: "Inner.new",
		`{"List": [{}, {"new": "x"}]}`:  "List.new",
		`{"Map": {"k": {"new": [0]}}}`:  "Map.k.new",
		`{"Custom": {"A": 1, "B": 2}}`:  "Custom.B",
	} {
		_, err := codec.unmarshal([]byte(payload))
		named := errors.Is(err, ErrUnknownField) && strings.Contains(err.Error(), strconv.Quote(want))
		if want == "" && err != nil || want != "" && !named {
			t.Errorf("%s: got %v, want the unknown field %q", payload, err, want)
		}
	}
}
