package redisproto

import (
	"maps"
	"strings"
	"testing"

	"phonond/redisproto/resp"
)

func TestOverlongErrorPrefixesCountAsERR(t *testing.T) {
	m := meter{errors: map[string]int64{}}
	for _, text := range []string{"MINE reason", "ALONE", strings.Repeat("X", 33) + " reason", strings.Repeat("Y", 1000), " reason", "A\x1b[2J reason"} {
		m.countError(resp.Err(text))
	}
	if want := map[string]int64{"MINE": 1, "ALONE": 1, "ERR": 4}; !maps.Equal(m.errors, want) {
		t.Errorf("got %v, want %v", m.errors, want)
	}
}
