package redisproto

import (
	"bytes"
	"errors"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"phonond/redisproto/respcodec"
)

// tape derives choices from the bytes of a fuzz input, one byte per choice. So a small change
// of the input changes few choices. After the last byte every choice is 0.
type tape struct{ b []byte }

func (t *tape) more() bool { return len(t.b) > 0 }

func (t *tape) below(n int) int {
	if len(t.b) == 0 {
		return 0
	}
	c := int(t.b[0])
	t.b = t.b[1:]
	return c % n
}

func (t *tape) pick(of []string) string { return of[t.below(len(of))] }

// clientWords are command templates, in which "?" stands for one of clientArgs. Commands whose replies depend
// on the server's memory, clients or settings are omitted.
var clientWords = strings.Split(strings.TrimSpace(`
PING
PING ?
ECHO ?
SET ? ?
GET ?
SELECT ?
HELLO
HELLO ?
HELLO 2
HELLO 3
HELLO 3 SETNAME ?
HELLO 2 AUTH default ?
HELLO 3 AUTH ? ? SETNAME ?
HELLO ? ? ?
AUTH ?
AUTH ? ?
CLIENT
CLIENT ?
CLIENT GETNAME
CLIENT SETNAME ?
CLIENT REPLY ?
CLIENT REPLY OFF
CLIENT REPLY ON
CLIENT REPLY SKIP
CLIENT NO-EVICT ?
CLIENT KILL ? ?
CLIENT KILL ID ?
CLIENT KILL TYPE ? SKIPME ?
CLIENT LIST TYPE ?
CLIENT LIST ID 0 ?
COMMAND COUNT ?
COMMAND GETKEYS get ?
COMMAND GETKEYS ? ?
COMMAND DOCS nosuch
COMMAND LIST FILTERBY PATTERN ?
OBJECT
OBJECT ? ?
MULTI
EXEC
EXEC ?
DISCARD
WATCH ?
WATCH ? ?
UNWATCH
SUBSCRIBE ?
UNSUBSCRIBE ?
PSUBSCRIBE ?
PUNSUBSCRIBE ?
SSUBSCRIBE ?
SUNSUBSCRIBE ?
PUBLISH ? ?
SPUBLISH ? ?
WAIT 0 ?
RESET
QUIT
QUIT ?
GET
SET ?
?
? ?
? ? ?
`), "\n")

var clientArgs = []string{
	"", "0", "1", "3", "15", "16", "-1", "2147483648", "99999999999999999999", "01", " 1", "a", "k", "joe", "a b",
	"a\nb", "a\r\nb", "\x00", "x\x00y", "\xff\xfe",
	"ON", "off", "skip", "yes", "no", "normal", "replica", "pubsub", "default", "SETNAME", "AUTH", "TYPE", "ID", "databases", "nosuch", "qui?",
	"'", `"`, `a"b`, `\x41`, strings.Repeat("x", 70), strings.Repeat("y", 200), "*1", "$3",
}

// counts are valid and invalid RESP array and bulk lengths.
var counts = []string{
	"0", "1", "2", "3", "4", "5", "7", "10", "-1", "-2", "-10", "01", "+1", " 1", "1 ", "", "a", "1a", "-", "-0", "00",
	"2147483648", "9223372036854775807", "9223372036854775808", "-9223372036854775808", "99999999999999999999999", "0x1",
}

// pieces are valid and invalid RESP fragments that the fuzzer inserts into a stream.
var pieces = []string{
	"\r\n", "\n", "\r", "*", "$", " ", "\t", "\v", `"`, "'", `\`, "\\x4", "*1\r\n", "$4\r\n", "PING", "*-1\r\n", "*0\r\n", ":1\r\n", "+OK\r\n", "\x00",
	"*2\r\n*1\r\n$4\r\nPING\r\n$1\r\na\r\n", "POST", "host:", "\r\n\r\n", "\"\\xff\"", "''", `"" `, "\x7f",
}

// conversation returns the bytes that a client sends. Most commands are valid.
func conversation(choose *tape) []byte {
	var b []byte
	for choose.more() && len(b) < 4<<10 {
		args := strings.Fields(choose.pick(clientWords))
		for i := range args {
			if args[i] == "?" {
				args[i] = choose.pick(clientArgs)
			}
		}
		switch choose.below(32) {
		default:
			b = append(b, cmd(args...)...)
		case 22, 23, 24, 25, 26, 27: // an inline command
			b = append(b, strings.Join(args, choose.pick([]string{" ", "  ", "\t"}))...)
			b = append(b, choose.pick([]string{"\r\n", "\n", " \r\n"})...)
		case 28: // a command with its array and bulk lengths replaced, possibly by invalid ones
			b = append(b, "*"+choose.pick(counts)+"\r\n$"+choose.pick(counts)+"\r\n"+args[0]+"\r\n"...)
		case 29: // a command with one length replaced
			whole := cmd(args...)
			head, rest, _ := strings.Cut(whole, "\r\n")
			if choose.below(2) == 0 {
				whole = "*" + choose.pick(counts) + "\r\n" + rest
			} else {
				_, rest, _ = strings.Cut(rest, "\r\n")
				whole = head + "\r\n$" + choose.pick(counts) + "\r\n" + rest
			}
			b = append(b, whole...)
		case 30: // a command with a fragment inserted
			whole := cmd(args...)
			at := choose.below(len(whole))
			b = append(b, whole[:at]+choose.pick(pieces)+whole[at:]...)
		case 31: // a command with some bytes removed
			whole := cmd(args...)
			at := choose.below(len(whole))
			b = append(b, whole[:at]+whole[min(at+1+choose.below(3), len(whole)):]...)
		}
	}
	return b
}

// differsByDesign reports whether a stream reaches a point where this server deliberately parses differently
// from Redis 7.0:
//
//   - A length line must end with \r\n. Redis accepts any byte after the \r.
//   - An argument must be followed by \r\n. Redis skips any two bytes, and so may execute
//     unintended commands from a desynchronized stream.
//   - NUL is an ordinary byte. In Redis it hides the line end, so Redis blocks forever.
//   - The limits on argument count and length are configurable, and lower.
//   - A TLS handshake, or an HTTP request with any method, closes the connection.
func differsByDesign(in []byte) bool {
	for len(in) > 0 {
		if in[0] != '*' {
			line, rest, _ := bytes.Cut(in, []byte("\n"))
			_, err := commandsIn(in[:len(in)-len(rest)])
			if errors.Is(err, respcodec.ErrForeign) && !bytes.HasPrefix(bytes.ToUpper(line), []byte("POST")) || bytes.IndexByte(line, 0) >= 0 {
				return true
			}
			in = rest
			continue
		}
		n, rest, differs := looseCount(in)
		if differs || n > testLimits.Args && n <= math.MaxInt32 {
			return true
		}
		for ; n > 0 && n <= testLimits.Args && len(rest) > 0; n-- {
			size, after, differs := looseCount(rest)
			switch {
			case differs || rest[0] == '$' && size > testLimits.Bulk && size <= 512<<20:
				return true
			case rest[0] != '$' || size < 0 || size > len(after)-2:
				return false // an invalid or incomplete command
			case string(after[size:size+2]) != "\r\n":
				return true
			}
			rest = after[size+2:]
		}
		in = rest
	}
	return false
}

// commandsIn returns the commands in a stream, up to the first error.
func commandsIn(stream []byte) (list [][][]byte, err error) {
	in := respcodec.Reader{Limits: testLimits, Authenticated: true}
	in.Reset(bytes.Clone(stream))
	for {
		args, err := in.Next()
		if args == nil {
			return list, err
		}
		list = append(list, args)
	}
}

var testLimits = respcodec.Limits{Bulk: 16 << 20, Args: 1 << 20, Query: 64 << 20, Inline: 64 << 10}

// looseCount parses a RESP length line as leniently as Redis does. n is -1 if the length is invalid or the line
// is unterminated. differs is set if this server parses the line differently.
func looseCount(in []byte) (n int, rest []byte, differs bool) {
	line, rest, ended := bytes.Cut(in, []byte("\r"))
	if bytes.IndexByte(line, 0) >= 0 || len(rest) > 0 && rest[0] != '\n' {
		return -1, nil, true
	}
	count, ok := respcodec.Integer(line[min(1, len(line)):])
	if !ended || len(rest) == 0 || !ok {
		return -1, nil, false
	}
	return int(count), rest[1:], false
}

// incomparable detects commands whose replies cannot match Redis's: those that only one server has, and those
// that describe the server, its clients, settings or commands.
type incomparable struct{ ours, theirs map[string]bool }

func newIncomparable(t testing.TB, sock string) *incomparable {
	t.Helper()
	s := &incomparable{ours: map[string]bool{}, theirs: map[string]bool{}}
	for name := range strings.FieldsSeq(redisAnswers(t, sock, []byte(cmd("COMMAND", "LIST")))) {
		s.theirs[name] = true // this also adds the RESP length lines as names, which is harmless
	}
	srv, err := New(DefaultConfig(), newMemBackend())
	if err != nil {
		t.Fatal(err)
	}
	for name, e := range srv.table.byName {
		s.ours[name] = true
		for _, sub := range e.subs {
			s.ours[sub.spec.Name] = true
		}
	}
	for _, name := range []string{
		"command|info", "client|id", "client|info",
		"config|get", "config|set", "config|rewrite", "config|resetstat", "mset", "eval", "object|encoding", "object|help",
	} {
		s.ours[name] = !s.theirs[name]
	}
	return s
}

// in reports whether stream contains a command whose reply cannot be compared with Redis's.
func (s *incomparable) in(stream []byte) bool {
	list, _ := commandsIn(stream)
	return slices.ContainsFunc(list, func(command [][]byte) bool {
		var args []string
		for _, a := range command {
			args = append(args, strings.ToLower(string(a)))
		}
		name := args[0]
		if len(args) > 1 && s.ours[name] && (s.ours[name+"|help"] || s.theirs[name+"|help"]) {
			name += "|" + args[1]
		}
		switch name {
		case "command", "command|count", "command|list", "command|docs": // these describe all commands, or the named ones
			return len(args) <= 2 || slices.ContainsFunc(args[2:], s.is)
		case "command|getkeys":
			return slices.ContainsFunc(args[2:], s.is)
		case "client|list":
			return len(args) == 2 || slices.Contains(args, "normal")
		}
		return s.is(name)
	})
}

func (s *incomparable) is(name string) bool { return s.ours[name] != s.theirs[name] }

// skipsNothing matches CLIENT REPLY SKIP before an empty command. Redis applies SKIP to the
// empty command, although that has no reply. This server applies it to the next command that
// has one.
var skipsNothing = regexp.MustCompile(`(?i)skip[\s"']*\n(\*0|\*-|\s*\n)`)

// FuzzRedis checks that the server answers a connection byte for byte as a real redis-server
// does, and closes it at the same point.
func FuzzRedis(f *testing.F) {
	for i := range uint64(16) {
		rnd := rand.New(rand.NewPCG(i, 3))
		program := make([]byte, 100)
		for j := range program {
			program[j] = byte(rnd.Uint32())
		}
		f.Add(program, i)
	}
	theirs := realRedis(f)
	for range firstID / 10 { // use up the low ids, so that no command names an open connection by chance
		dial(f, theirs).Conn.Close()
	}
	skipped := newIncomparable(f, theirs)
	f.Fuzz(func(t *testing.T, program []byte, seed uint64) {
		script := conversation(&tape{program})
		if skipped.in(script) || skipsNothing.Match(script) {
			return
		}
		whole := slices.Concat(script, []byte(cmd("ECHO", sentinel)))
		got := varying.ReplaceAllString(answers(t, DefaultConfig(), nil, split(bytes.Clone(whole), seed)...), "N")
		all := redisAnswers(t, theirs, append([]byte(cmd("FLUSHALL")), whole...))
		want := varying.ReplaceAllString(strings.TrimPrefix(all, "+OK\r\n"), "N")
		if got == want {
			return
		}
		if differsByDesign(whole) {
			if i := strings.LastIndex(got, "-ERR Protocol error: "); i >= 0 {
				got = got[:i]
			}
			if strings.HasPrefix(want, got) || strings.HasPrefix(got, want) {
				return // the replies are equal up to the point where one server stopped
			}
		}
		t.Fatalf("%q\n%s", script, difference(got, want))
	})
}

// redisAnswers returns all bytes that a real redis-server sends in reply to in.
func redisAnswers(t testing.TB, sock string, in []byte) string {
	t.Helper()
	conn, err := net.Dial("unix", sock)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(time.Minute))
	if _, err := conn.Write(in); err == nil { // after an error the server has closed the connection, but its replies can still be read
		conn.(*net.UnixConn).CloseWrite()
	}
	out, err := io.ReadAll(conn)
	if err != nil && !errors.Is(err, syscall.ECONNRESET) {
		t.Fatalf("%q: got %q, then %v", in, out, err)
	}
	return string(out)
}
