package transfer

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"testing"

	"phonond/cluster/shared/bulk"
	"phonond/scripts/harness/virtualtime"
)

// oneChunk is a source whose values consist of one chunk.
type oneChunk struct {
	source
	elems []string
}

func (s oneChunk) readChunks(_ context.Context, _ int, _ item, _ int64, take chunkFunc) error {
	return take(0, s.elems)
}

func TestPacedChunksKeepOffsetsAndPairs(t *testing.T) {
	var numbers []string
	for i := range 50_001 {
		numbers = append(numbers, strconv.Itoa(i))
	}
	values := map[string][]string{"list": numbers, "hash": numbers[1:], "string": {strings.Join(numbers, "")}}
	for kind, want := range values {
		virtualtime.Test(t, func(t *testing.T) {
			busy := func(context.Context) (int64, error) { return 100, nil }
			c := New(Options{Pacer: bulk.NewPacer(bulk.Loads, busy)})
			c.from = oneChunk{elems: want}
			var got []string
			var offset, steps int
			err := c.readPacedChunks(t.Context(), 0, item{kind: kind}, 0, func(at int64, part []string) error {
				if at != int64(offset) || kind == "hash" && len(part)%2 != 0 {
					t.Errorf("%s: %d elements at offset %d, after %d", kind, len(part), at, offset)
				}
				steps++
				got = append(got, part...)
				offset = len(got)
				if kind == "string" {
					got = []string{strings.Join(got, "")}
					offset = len(got[0])
				}
				return nil
			})
			if err != nil || steps < 2 || !slices.Equal(got, want) {
				t.Errorf("%s: %d steps, %v; want the whole value in several", kind, steps, err)
			}
		})
	}
}
