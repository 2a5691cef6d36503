package client

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
)

// A record has an unknown field if it is JSON, and a member is missing after it is decoded and encoded again. Unlike
// the decoder's DisallowUnknownFields, this test also sees through UnmarshalJSON methods and [Update.Decode].
//
// Members are compared by their paths. A path has no array indexes, because a type may reorder its elements, and is
// in lower case, because encoding/json ignores case.

// fieldPatterns holds the parsed [CacheOptions.RetiredFields].
type fieldPatterns [][]string

func parseFieldPatterns(patterns []string) (all fieldPatterns) {
	for _, p := range patterns {
		all = append(all, strings.Split(strings.ToLower(p), "."))
	}
	return all
}

func (all fieldPatterns) match(path []string) bool {
	return slices.ContainsFunc(all, func(pattern []string) bool {
		return slices.EqualFunc(pattern, path, func(want, name string) bool {
			return want == "*" || want == strings.ToLower(name)
		})
	})
}

// lostField returns the path of a member of stored that is missing in kept, or "" if there is none. recode decodes and
// encodes a payload; kept is its result for stored.
func lostField(stored, kept []byte, retired fieldPatterns, recode func([]byte) ([]byte, error)) string {
	if bytes.Equal(stored, kept) {
		return ""
	}
	record, ok := parseJSON(stored)
	if !ok {
		return ""
	}
	lost, changed := findMissing(record, kept, retired)
	if lost != "" || !changed {
		return lost
	}
	// Only zero values are missing. That proves nothing, because a known field with omitempty drops them too.
	// findMissing has replaced them in record with values that are not zero, so a second round trip tells the two cases
	// apart: only an unknown field goes missing again.
	probe, err := json.Marshal(record)
	if err == nil {
		kept, err = recode(probe)
	}
	if err != nil { // the decoder has looked at the value, so it knows the field
		return ""
	}
	lost, _ = findMissing(record, kept, retired)
	return lost
}

// findMissing returns the path of a member of record that is missing in kept and is not zero. It replaces the missing
// zero values in record with others, and reports whether there were any.
func findMissing(record any, kept []byte, retired fieldPatterns) (lost string, changed bool) {
	after, ok := parseJSON(kept)
	if !ok {
		return "", false
	}
	key := func(path []string) string { return strings.ToLower(strings.Join(path, "\x00")) }
	present := map[string]bool{}
	walkMembers(after, nil, func(path []string, _ map[string]any) bool {
		present[key(path)] = true
		return true
	})
	walkMembers(record, nil, func(path []string, object map[string]any) bool {
		if lost != "" || retired.match(path) {
			return false
		}
		if present[key(path)] {
			return true
		}
		name := path[len(path)-1]
		if other, zero := replaceZero(object[name], &changed); zero {
			object[name] = other
		} else {
			lost = strings.Join(path, ".")
		}
		return false
	})
	return lost, changed
}

// replaceZero reports whether v is a zero value. If so, it returns a value of the same shape that is not zero, and
// sets *changed; null and empty collections hold no information, and stay as they are.
func replaceZero(v any, changed *bool) (other any, zero bool) {
	switch v := v.(type) {
	case nil:
		return nil, true
	case []any:
		return v, len(v) == 0
	case map[string]any:
		// An object is zero if all its members are, like an empty struct. The exception is one such as {"a": null},
		// which has members but nothing to replace.
		hasScalars := len(v) == 0
		for name, member := range v {
			v[name], zero = replaceZero(member, &hasScalars)
			if !zero {
				return v, false
			}
		}
		*changed = *changed || len(v) > 0
		return v, hasScalars // otherwise the names are the information, as in a set
	case json.Number:
		f, err := v.Float64()
		other = 1
		zero = err == nil && f == 0
	case string:
		other = "1111" // also valid as base64
		zero = v == ""
	case bool:
		other = true
		zero = !v
	}
	*changed = *changed || zero
	return other, zero
}

// walkMembers calls visit for each member of the objects in v, and descends into it if visit returns true.
func walkMembers(v any, path []string, visit func(path []string, object map[string]any) bool) {
	switch v := v.(type) {
	case []any:
		for _, element := range v {
			walkMembers(element, path, visit)
		}
	case map[string]any:
		for name, member := range v {
			if path := append(path, name); visit(path, v) {
				walkMembers(member, path, visit)
			}
		}
	}
}

func parseJSON(payload []byte) (v any, ok bool) {
	d := json.NewDecoder(bytes.NewReader(payload))
	d.UseNumber()
	ok = json.Valid(payload) && d.Decode(&v) == nil
	return v, ok
}
