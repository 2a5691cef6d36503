package respcodec

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"phonond/redisproto/splitargs"
	"phonond/scripts/harness/respclient"
)

// smallLimits are so low that short inputs reach every limit.
var smallLimits = Limits{Bulk: 64, Args: 20, Query: 256, Inline: 100}

// commands returns the commands that a parser finds, one string per command.
func commands(lim Limits, auth bool, pieces ...[]byte) (list []string, err error) {
	parsed, err := parse(lim, auth, pieces...)
	for _, args := range parsed {
		list = append(list, fmt.Sprintf("%q", args))
	}
	return list, err
}

func parse(lim Limits, auth bool, pieces ...[]byte) (list [][][]byte, err error) {
	p := &Reader{Limits: lim, Authenticated: auth}
	for _, piece := range pieces {
		for len(piece) > 0 {
			n := copy(p.ReadBuffer(), piece)
			p.Advance(n)
			piece = piece[n:]
			for {
				args, err := p.Next()
				if err != nil {
					return list, err
				}
				if args == nil {
					break
				}
				list = append(list, args)
			}
		}
	}
	return list, nil
}

// reference is a naive parser to compare Reader with. It parses the whole input in one pass.
func reference(lim Limits, auth bool, in []byte) (list []string, err error) {
	for len(in) > 0 {
		if in[0] != '*' {
			if in[0] == tlsHandshake {
				return list, ErrForeign
			}
			line, rest, ok := bytes.Cut(in, []byte("\n"))
			if len(line) > lim.Inline {
				return list, ProtocolError("too big inline request")
			}
			if !ok {
				return list, nil
			}
			words, ok := splitargs.Split(bytes.TrimSuffix(line, []byte("\r")))
			switch {
			case !ok:
				return list, ProtocolError("unbalanced quotes in request")
			case len(words) > 0 && foreign(words):
				return list, ErrForeign
			case len(words) > 0:
				list = append(list, fmt.Sprintf("%q", words))
			}
			in = rest
			continue
		}
		n, rest, err := referenceCount(in, "too big mbulk count string", "invalid multibulk length")
		if err != nil || rest == nil {
			return list, err
		}
		if n > int64(lim.Args) {
			return list, ProtocolError("invalid multibulk length")
		}
		if n > maxUnauthArgs && !auth {
			return list, ProtocolError("unauthenticated multibulk length")
		}
		var args [][]byte
		for range n {
			lead := byte(0)
			if len(rest) > 0 {
				lead = rest[0]
			}
			size, after, err := referenceCount(rest, "too big bulk count string", "invalid bulk length")
			if lead != '$' && (after != nil || err == ProtocolError("invalid bulk length")) {
				return list, ProtocolError("expected '$', got '" + printable(lead) + "'")
			}
			if err != nil || after == nil {
				return list, err
			}
			if size < 0 {
				return list, ProtocolError("invalid bulk length")
			}
			if size > int64(lim.Bulk) {
				return list, tooLong(size, lim.Bulk)
			}
			if size > maxUnauthBulk && !auth {
				return list, ProtocolError("unauthenticated bulk length")
			}
			if len(in)-len(after)+int(size)+2 > lim.Query {
				return list, ProtocolError("too big query")
			}
			if len(after) < int(size)+2 {
				return list, nil
			}
			if string(after[size:size+2]) != "\r\n" {
				return list, ProtocolError("invalid bulk length")
			}
			args = append(args, after[:size])
			rest = after[size+2:]
		}
		if len(args) > 0 {
			list = append(list, fmt.Sprintf("%q", args))
		}
		in = rest
	}
	return list, nil
}

var strictNumber = regexp.MustCompile(`^(0|-?[1-9][0-9]*)$`)

func referenceCount(in []byte, tooBig, invalid string) (n int64, rest []byte, err error) {
	i := bytes.IndexByte(in, '\r')
	if i > maxCountLine || i < 0 && len(in) > maxCountLine {
		return 0, nil, ProtocolError(tooBig)
	}
	if i < 0 || i+1 == len(in) {
		return 0, nil, nil
	}
	if in[i+1] != '\n' || i == 0 {
		return 0, nil, ProtocolError(invalid)
	}
	if !strictNumber.Match(in[1:i]) {
		return 0, nil, ProtocolError(invalid)
	}
	if n, err = strconv.ParseInt(string(in[1:i]), 10, 64); err != nil {
		return 0, nil, ProtocolError(invalid)
	}
	return n, in[i+2:], nil
}

// split divides the input into reads of random length, determined by seed.
func split(in []byte, seed uint64) [][]byte {
	rnd := rand.New(rand.NewPCG(seed, 1))
	var pieces [][]byte
	for len(in) > 0 {
		n := min(1+rnd.IntN(1+rnd.IntN(40)), len(in))
		pieces = append(pieces, in[:n:n])
		in = in[n:]
	}
	return pieces
}

func check(t *testing.T, lim Limits, auth bool, in []byte, seed uint64) {
	t.Helper()
	want, wantErr := reference(lim, auth, in)
	for _, pieces := range [][][]byte{{bytes.Clone(in)}, split(bytes.Clone(in), seed)} {
		got, err := commands(lim, auth, pieces...)
		if strings.Join(got, " ") != strings.Join(want, " ") || !errors.Is(err, wantErr) {
			t.Fatalf("%q in %d pieces:\n got %s, %v\nwant %s, %v", in, len(pieces), got, err, want, wantErr)
		}
	}
}

// FuzzReader checks that Reader agrees with reference, however the input is split into reads.
func FuzzReader(f *testing.F) {
	for _, in := range parserInputs {
		f.Add([]byte(in), uint64(1), true)
		f.Add([]byte(in), uint64(2), false)
	}
	f.Fuzz(func(t *testing.T, in []byte, seed uint64, auth bool) {
		check(t, smallLimits, auth, in, seed)
		check(t, testLimits, auth, in, seed)
	})
}

var parserInputs = []string{
	cmd("PING"), cmd("SET", "k", "") + cmd("GET", "k"), "PING\r\n", "ping a b\n" + cmd("GET", "x") + "\r\n\r\n" + cmd("A") + "b\n",
	"*0\r\n" + cmd("A") + "*0\r\n*-7\r\n\r\n" + cmd("B") + "*-1\r\n", "   \t \r\n" + cmd("A"),
	"*1\r\n$9223372036854775807\r\nabc\r\n", "*9223372036854775807\r\n$", "*9223372036854775808\r\n", "*-9223372036854775808\r\n",
	"*1\r\n$-1\r\n", "*1\r\n:1\r\n", "*01\r\n", "*+1\r\n", "*\r\n", "*1\r\n$\r\n", "*1\r\n\r\n", "*1\n$1\nA\n", "*1\r\r\n$1\r\nA\r\n",
	"*1\r\n$1\r\nAB\r\n", "*1\r\n$1\r\nA\rB", "*21\r\n", "*11\r\n", "*1\r\n$65\r\n",
	cmd("A", strings.Repeat("x", 64), strings.Repeat("y", 64), strings.Repeat("z", 64), strings.Repeat("w", 64)),
	`set "a\x41\n\q" 'it\'s' x"y z"` + "\r\n", `a "b`, "a \"b\n", "a 'b'c\n", "POST / HTTP/1.1\r\nHost: x\r\n\r\n", "GET / HTTP/1.0\r\n",
	"\x16\x03\x01\x02\x00\x01", cmd("A") + "\x16\x03", strings.Repeat("a", 101), strings.Repeat("a", 100) + "\n", strings.Repeat("b ", 40) + "\n",
	cmd("A") + "a b\r\n\r\nc\n" + cmd("B"), "\x00\n", "*1\r\n$0\r\n\r\n",
}

func TestReaderMatchesNaiveParser(t *testing.T) {
	for i, in := range parserInputs {
		for seed := range uint64(20) {
			check(t, smallLimits, i%2 == 0, []byte(in), seed)
			check(t, testLimits, i%2 == 1, []byte(in), seed)
		}
	}
	rnd := rand.New(rand.NewPCG(7, 7))
	for seed := range uint64(2000) { // random concatenations of inputs, some truncated
		var in []byte
		for range 1 + rnd.IntN(5) {
			part := parserInputs[rnd.IntN(len(parserInputs))]
			if rnd.IntN(8) == 0 {
				part = part[:rnd.IntN(len(part))]
			}
			in = append(in, part...)
		}
		check(t, smallLimits, rnd.IntN(2) == 0, in, seed)
	}
}

func TestReaderRejectsOverlongLines(t *testing.T) {
	digits := strings.Repeat("1", 70000)
	for _, in := range []string{"*" + digits, "*1\r\n$" + digits, digits, "*" + digits + "\r\n", digits + "\n", cmd("A") + digits} {
		check(t, testLimits, true, []byte(in), 3)
	}
}

// Commands arrive in many small reads. A parser that restarted on each read would time out.
func TestReaderIsLinearOnFragmentedInput(t *testing.T) {
	in := []byte(cmd("SET", "k", strings.Repeat("x", 8<<20)) + cmd(strings.Fields(strings.Repeat("MSET key value ", 70000))...))
	var pieces [][]byte
	for len(in) > 0 {
		n := min(100, len(in))
		pieces = append(pieces, in[:n:n])
		in = in[n:]
	}
	got, err := commands(testLimits, true, pieces...)
	if err != nil || len(got) != 2 {
		t.Fatalf("parsed an unexpected %d commands, error %v", len(got), err)
	}
}

// Neither a large command nor many blank lines leave a connection with a large buffer.
func TestReaderReleasesLargeBuffers(t *testing.T) {
	for _, in := range []string{cmd("SET", "k", strings.Repeat("x", 5<<20)), strings.Repeat("\r\n*0\r\n  \n", 100000)} {
		p := &Reader{Limits: testLimits, Authenticated: true}
		for len(in) > 0 {
			n := copy(p.ReadBuffer(), in)
			p.Advance(n)
			in = in[n:]
			if _, err := p.Next(); err != nil {
				t.Fatal(err)
			}
		}
		p.ReadBuffer()
		if cap(p.buf) > 2*maxRead {
			t.Fatalf("reader keeps a buffer of %d bytes, want at most 2*maxRead", cap(p.buf))
		}
	}
}

// Even an unauthenticated client can send a long inline command, so parsing one must take little memory.
func TestLongInlineCommandUsesBoundedMemory(t *testing.T) {
	in := []byte(strings.Repeat("a ", 32<<10-1) + "\n")
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	got, err := parse(testLimits, false, in)
	runtime.ReadMemStats(&after)
	if err != nil || len(got) != 1 || len(got[0]) != 32<<10-1 {
		t.Fatalf("parsed an unexpected %d commands, error %v", len(got), err)
	}
	if took := after.TotalAlloc - before.TotalAlloc; took > 10<<20 {
		t.Errorf("inline command of %d bytes allocated %d bytes, want at most 10 MiB", len(in), took)
	}
}

// The corpus in testdata/commands holds raw client input, not Go's fuzz format, so that it is readable.
func TestReaderMatchesNaiveParserOnCorpus(t *testing.T) {
	files, err := filepath.Glob("testdata/commands/*.resp")
	if err != nil || len(files) == 0 {
		t.Fatalf("no corpus: %v", err)
	}
	for _, name := range files {
		in, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for seed := range uint64(10) {
			check(t, smallLimits, true, in, seed)
			check(t, testLimits, false, in, seed)
		}
	}
}

// cmd encodes a command as client libraries send it.
func cmd(args ...string) string { return string(respclient.AppendCommand(nil, args...)) }

var testLimits = Limits{Bulk: 16 << 20, Args: 1 << 20, Query: 64 << 20, Inline: 64 << 10}

var benchCommand = cmd("SET", "some:key:0001", "a value of 24 characters")

// BenchmarkReader reads pipelines of 32 commands in memory.
func BenchmarkReader(b *testing.B) {
	r := Reader{Limits: testLimits, Authenticated: true}
	request := []byte(strings.Repeat(benchCommand, 32))
	b.SetBytes(int64(len(benchCommand)))
	b.ReportAllocs()
	for sent := 0; sent < b.N; sent += 32 {
		r.Advance(copy(r.ReadBuffer(), request))
		for range 32 {
			if args, err := r.Next(); args == nil || err != nil {
				b.Fatal(args, err)
			}
		}
	}
}
