package respcodec

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

func TestSkimmerFindsTheShortCommandsThatReaderFinds(t *testing.T) {
	inside := cmd("SESSION.KEEPALIVE", "inside")
	short := []string{cmd("PING"), cmd("SET", "k", inside), cmd("SET", "", ""), "get 'a b'\r\n", "ping\n", "\r\n", "*0\r\n", "*-1\r\n"}
	long := []string{cmd("SET", "k", strings.Repeat(inside, 100)), "echo " + strings.Repeat("x", 600) + "\r\n"}
	for seed := range uint64(500) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		var all, shortOnly []byte
		for range 10 {
			one := short[rnd.IntN(len(short))]
			all, shortOnly = append(all, one...), append(shortOnly, one...)
			if rnd.IntN(3) == 0 {
				all = append(all, long[rnd.IntN(len(long))]...)
			}
		}
		var s Skimmer
		var got []string
		for _, piece := range split(all, seed) {
			s.Skim(piece, func(args [][]byte) { got = append(got, fmt.Sprintf("%q", args)) })
		}
		if want, err := commands(testLimits, true, shortOnly); err != nil || !slices.Equal(got, want) {
			t.Fatalf("%q: got %s, want %s, %v", all, got, want, err)
		}
	}
}

func TestSkimmerStopsAtInvalidFraming(t *testing.T) {
	for _, invalid := range []string{"*x\r\n", "*1\r\n:1\r\n", "*1\r\n$-1\r\n", "*1\r\n$9223372036854775807\r\n", "*1\n", "*1\r\n\n"} {
		new(Skimmer).Skim([]byte(invalid+cmd("PING")), func(args [][]byte) { t.Errorf("found %q after %q", args, invalid) })
	}
}
