package fsm

import (
	"math"
	"slices"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/numeric"
	"phonond/redisproto/resp"
)

var lcsCommands = cmddef.Group("string",
	read("lcs", -3, 1, lcsCmd, "key1 key2 [LEN] [IDX] [MINMATCHLEN min-match-len] [WITHMATCHLEN]",
		"Returns the longest common subsequence of two strings.").
		LastKey(2, 1).Since("7.0.0").Complexity("O(N*M)"),
)

// maxLCSWork limits the product of the two string lengths in LCS, which takes that many steps and four bytes of
// memory per step. Redis's own limit is 512 MB by default.
const maxLCSWork = 16 << 20

// lcsOptions are the options of LCS.
type lcsOptions struct {
	onlyLen, idx, withMatchLen bool
	minMatchLen                int64
}

func parseLCSOptions(args [][]byte) (o lcsOptions, errReply resp.Value) {
	for i := 0; i < len(args); i++ {
		switch a := args[i]; {
		case cmdarg.Is(a, "IDX"):
			o.idx = true
		case cmdarg.Is(a, "LEN"):
			o.onlyLen = true
		case cmdarg.Is(a, "WITHMATCHLEN"):
			o.withMatchLen = true
		case cmdarg.Is(a, "MINMATCHLEN") && i+1 < len(args):
			i++
			var ok bool
			o.minMatchLen, ok = numeric.ParseInt(args[i])
			if !ok {
				return o, resp.ErrNotInteger
			}
		default:
			return o, resp.ErrSyntax
		}
	}
	if o.idx && o.onlyLen {
		return o, resp.Err("ERR If you want both the length and indexes, please just use IDX.")
	}
	return o, errReply
}

// lcsCmd implements LCS key1 key2 [LEN] [IDX] [MINMATCHLEN min-match-len] [WITHMATCHLEN].
func lcsCmd(v *view, args [][]byte) resp.Value {
	a, _, ok1 := getString(v, args[1])
	b, _, ok2 := getString(v, args[2])
	if !ok1 || !ok2 {
		return resp.Err("ERR The specified keys must contain string values")
	}
	o, errReply := parseLCSOptions(args[3:])
	switch {
	case errReply.IsError():
		return errReply
	case int64(len(a)+1)*int64(len(b)+1) > maxLCSWork:
		return resp.Err("ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len")
	}
	v.charge(4 * int64(len(a)+1) * int64(len(b)+1))
	t := newLCSTable(a, b)
	length := resp.Int64(int64(t.at(len(a), len(b))))
	switch {
	case o.onlyLen:
		return length
	case !o.idx:
		return resp.Str(t.text())
	}
	var matches []resp.Value
	t.walk(func(m lcsMatch) {
		if m.n < o.minMatchLen {
			return
		}
		pair := []resp.Value{m.inA(), m.inB()}
		if o.withMatchLen {
			pair = append(pair, resp.Int64(m.n))
		}
		matches = v.appendElem(matches, resp.List(pair...))
	})
	return resp.Pairs(resp.Str("matches"), resp.List(matches...), resp.Str("len"), length)
}

// lcsTable has the length of the longest common subsequence for each pair of prefixes of two
// strings.
type lcsTable struct {
	a, b    string
	lengths []uint32
}

func newLCSTable(a, b string) *lcsTable {
	width := len(b) + 1
	t := &lcsTable{a: a, b: b, lengths: make([]uint32, (len(a)+1)*width)}
	for i := range len(a) {
		above := t.lengths[i*width:]
		row := t.lengths[(i+1)*width:]
		for j := range len(b) {
			if a[i] == b[j] {
				row[j+1] = above[j] + 1
			} else {
				row[j+1] = max(above[j+1], row[j])
			}
		}
	}
	return t
}

// at returns the LCS length of the first i bytes of a and the first j bytes of b.
func (t *lcsTable) at(i, j int) uint32 { return t.lengths[i*(len(t.b)+1)+j] }

// lcsMatch is a part of the subsequence that is contiguous in both strings. a and b are its
// positions.
type lcsMatch struct {
	a, b int
	n    int64
}

func (m lcsMatch) inA() resp.Value { return interval(m.a, m.n) }
func (m lcsMatch) inB() resp.Value { return interval(m.b, m.n) }

func interval(from int, n int64) resp.Value {
	return resp.List(resp.Int(from), resp.Int64(int64(from)+n-1))
}

// walk calls f for the matches of one longest common subsequence, the last match first.
//
// It backtracks from the ends of both strings. Equal bytes belong to the subsequence: they extend the current match if
// they directly precede it in both strings, and otherwise start a new one. Where the bytes differ, it drops the one
// whose removal leaves the longer common subsequence.
func (t *lcsTable) walk(f func(m lcsMatch)) {
	var m lcsMatch
	flush := func() {
		if m.n > 0 {
			f(m)
		}
		m = lcsMatch{a: math.MaxInt, b: math.MaxInt}
	}
	for i, j := len(t.a), len(t.b); i > 0 && j > 0; {
		switch {
		case t.a[i-1] == t.b[j-1]:
			i, j = i-1, j-1
			if m.a != i+1 || m.b != j+1 {
				flush()
			}
			m = lcsMatch{a: i, b: j, n: m.n + 1}
		case t.at(i-1, j) > t.at(i, j-1):
			i--
		default:
			j--
		}
	}
	flush()
}

// text returns the longest common subsequence.
func (t *lcsTable) text() string {
	var b []byte
	t.walk(func(m lcsMatch) {
		for i := m.n - 1; i >= 0; i-- {
			b = append(b, t.a[m.a+int(i)])
		}
	})
	slices.Reverse(b)
	return string(b)
}
