package respcodec

import (
	"bufio"
	"bytes"
	"fmt"
	"strings"
	"testing"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/respclient"
)

// every contains a value of each kind, with its encodings in both protocols.
var every = []struct {
	v            resp.Value
	resp2, resp3 string
}{
	{resp.OK, "+OK\r\n", "+OK\r\n"},
	{resp.ErrSyntax, "-ERR syntax error\r\n", "-ERR syntax error\r\n"},
	{resp.Int64(-7), ":-7\r\n", ":-7\r\n"},
	{resp.Flag(true), ":1\r\n", ":1\r\n"},
	{resp.Str("a\r\n"), "$3\r\na\r\n\r\n", "$3\r\na\r\n\r\n"},
	{resp.Null, "$-1\r\n", "_\r\n"},
	{resp.NullArray, "*-1\r\n", "_\r\n"},
	{resp.EmptyArray, "*0\r\n", "*0\r\n"},
	{resp.Strs("a", ""), "*2\r\n$1\r\na\r\n$0\r\n\r\n", "*2\r\n$1\r\na\r\n$0\r\n\r\n"},
	{resp.Pairs(resp.Str("k"), resp.Int(1)), "*2\r\n$1\r\nk\r\n:1\r\n", "%1\r\n$1\r\nk\r\n:1\r\n"},
	{resp.Value{Kind: resp.Set, Elems: []resp.Value{resp.Str("m")}}, "*1\r\n$1\r\nm\r\n", "~1\r\n$1\r\nm\r\n"},
	{resp.Value{Kind: resp.Push, Elems: []resp.Value{resp.Str("m")}}, "*1\r\n$1\r\nm\r\n", ">1\r\n$1\r\nm\r\n"},
	{resp.Value{Kind: resp.Double, Str: "1.5"}, "$3\r\n1.5\r\n", ",1.5\r\n"},
	{resp.Value{Kind: resp.Bool, Int: 1}, ":1\r\n", "#t\r\n"},
	{resp.Value{Kind: resp.Bool}, ":0\r\n", "#f\r\n"},
	{resp.Value{Kind: resp.BigNumber, Str: "99"}, "$2\r\n99\r\n", "(99\r\n"},
	{resp.Value{Kind: resp.Verbatim, Str: "hi"}, "$2\r\nhi\r\n", "=6\r\ntxt:hi\r\n"},
	{resp.TupleList(resp.Str("m"), resp.Int(1)), "*2\r\n$1\r\nm\r\n:1\r\n", "*1\r\n*2\r\n$1\r\nm\r\n:1\r\n"},
	{resp.EntryList(resp.Str("k"), resp.Int(1)), "*1\r\n*2\r\n$1\r\nk\r\n:1\r\n", "%1\r\n$1\r\nk\r\n:1\r\n"},
	{resp.Err("ERR two\r\nlines"), "-ERR two  lines\r\n", "-ERR two  lines\r\n"},
	{resp.Status("two\nlines"), "+two lines\r\n", "+two lines\r\n"},
}

func TestReplyEncodingInRESP2AndRESP3(t *testing.T) {
	for _, tt := range every {
		if got := string(AppendReply(nil, tt.v, 2)); got != tt.resp2 {
			t.Errorf("wrong RESP2 encoding of %+v: %q", tt.v, got)
		}
		if got := string(AppendReply(nil, tt.v, 3)); got != tt.resp3 {
			t.Errorf("wrong RESP3 encoding of %+v: %q", tt.v, got)
		}
	}
}

// parts is a resp.Sink that collects the chunks it receives.
type parts [][]byte

func (p *parts) Take(b []byte) []byte {
	*p = append(*p, b)
	return nil
}

func TestLongRepliesAreEncodedInChunks(t *testing.T) {
	long := strings.Repeat("0123456789", resp.PartSize/4)
	short := resp.Strs(strings.Split(strings.Repeat("x ", resp.PartSize), " ")...)
	for _, v := range []resp.Value{
		resp.Str(long), {Kind: resp.Verbatim, Str: long}, resp.List(resp.Int(1), resp.Str(long), short, resp.Pairs(resp.Str(long), resp.Int(2))),
		resp.TupleList(resp.Str(long), resp.Str(long), resp.Int(3), resp.Str("x")), resp.EntryList(resp.Str("k"), short),
	} {
		for proto := 2; proto <= 3; proto++ {
			var got parts
			got = append(got, AppendReplyParts(nil, v, proto, &got))
			if !bytes.Equal(bytes.Join(got, nil), AppendReply(nil, v, proto)) {
				t.Errorf("chunked encoding of kind %d differs from the plain one in RESP%d", v.Kind, proto)
			}
			for _, part := range got {
				if len(part) > 2*resp.PartSize {
					t.Errorf("chunk of a reply of kind %d has %d bytes, want at most 2*PartSize", v.Kind, len(part))
				}
			}
		}
	}
}

func TestEncodedRepliesRoundTrip(t *testing.T) {
	for _, tt := range every {
		for _, wire := range []string{tt.resp2, tt.resp3} {
			v, err := respclient.Read(bufio.NewReader(strings.NewReader(wire)))
			if err != nil {
				t.Errorf("parse reply %q: %v", wire, err)
				continue
			}
			if got := string(AppendReply(nil, v, 3)); wire == tt.resp3 && got != wire {
				t.Errorf("%q re-encodes as %q", wire, got)
			}
		}
	}
	for _, bad := range []string{"x\r\n", "$5\r\nab\r\n", "*-2\r\n", ":1x\r\n", "+no end", "$99999999999\r\n", "=2\r\nab\r\n"} {
		if v, err := respclient.Read(bufio.NewReader(strings.NewReader(bad))); err == nil {
			t.Errorf("invalid reply %q parsed as %+v, want an error", bad, v)
		}
	}
}

// plainReply is a naive reply encoder, without redcon, to compare AppendReply with.
func plainReply(v resp.Value, proto int) string {
	elems := func(of []resp.Value) (s string) {
		for _, e := range of {
			s += plainReply(e, proto)
		}
		return s
	}
	twos := func() string {
		s := fmt.Sprintf("*%d\r\n", len(v.Elems)/2)
		for i := 0; i+1 < len(v.Elems); i += 2 {
			s += "*2\r\n" + elems(v.Elems[i:i+2])
		}
		return s
	}
	line := strings.NewReplacer("\r", " ", "\n", " ").Replace(v.Str)
	kind := v.Kind
	if proto == 2 {
		nearest := map[resp.Kind]resp.Kind{
			resp.Map: resp.Array, resp.Set: resp.Array, resp.Push: resp.Array, resp.Tuples: resp.Array, resp.Bool: resp.Integer,
			resp.Double: resp.Bulk, resp.BigNumber: resp.Bulk, resp.Verbatim: resp.Bulk,
		}
		if to, ok := nearest[kind]; ok {
			kind = to
		}
	}
	switch kind {
	case resp.Simple:
		return "+" + line + "\r\n"
	case resp.Error:
		return "-" + line + "\r\n"
	case resp.Integer:
		return fmt.Sprintf(":%d\r\n", v.Int)
	case resp.Bulk:
		return fmt.Sprintf("$%d\r\n%s\r\n", len(v.Str), v.Str)
	case resp.Array:
		return fmt.Sprintf("*%d\r\n%s", len(v.Elems), elems(v.Elems))
	case resp.Map:
		return fmt.Sprintf("%%%d\r\n%s", len(v.Elems)/2, elems(v.Elems))
	case resp.Set:
		return fmt.Sprintf("~%d\r\n%s", len(v.Elems), elems(v.Elems))
	case resp.Push:
		return fmt.Sprintf(">%d\r\n%s", len(v.Elems), elems(v.Elems))
	case resp.Double:
		return "," + v.Str + "\r\n"
	case resp.BigNumber:
		return "(" + v.Str + "\r\n"
	case resp.Bool:
		return map[bool]string{true: "#t\r\n", false: "#f\r\n"}[v.Int != 0]
	case resp.Verbatim:
		return fmt.Sprintf("=%d\r\ntxt:%s\r\n", len(v.Str)+4, v.Str)
	case resp.Tuples:
		return twos()
	case resp.Entries:
		if proto == 2 {
			return twos()
		}
		return fmt.Sprintf("%%%d\r\n%s", len(v.Elems)/2, elems(v.Elems))
	}
	switch {
	case proto == 3:
		return "_\r\n"
	case kind == resp.NilArray:
		return "*-1\r\n"
	}
	return "$-1\r\n"
}

// FuzzReply checks that replies encode as plainReply does, whole or in chunks, and that clients can parse them.
func FuzzReply(f *testing.F) {
	for _, tt := range every {
		f.Add(tt.v.AppendBinary(nil), 0)
	}
	f.Add(resp.List(resp.TupleList(resp.Str("k"), resp.Pairs(resp.Str("a"), resp.Null)), resp.Str("x")).AppendBinary(nil), 40<<10)
	f.Fuzz(func(t *testing.T, b []byte, longer int) {
		v, _, err := resp.DecodeBinary(b)
		if err != nil {
			return
		}
		longer %= 100 << 10
		if longer > 0 && len(v.Elems) > 0 { // make the reply long enough to be sent in chunks
			v.Elems[0].Str += strings.Repeat("x", longer)
		}
		for proto := 2; proto <= 3; proto++ {
			want := plainReply(v, proto)
			if got := string(AppendReply([]byte("before"), v, proto)); got != "before"+want {
				t.Fatalf("%+v in RESP%d:\n got %q\nwant %q", v, proto, got, want)
			}
			var got parts
			got = append(got, AppendReplyParts(nil, v, proto, &got))
			if string(bytes.Join(got, nil)) != want {
				t.Fatalf("chunked encoding of %+v differs from the plain one in RESP%d", v, proto)
			}
			if strings.ContainsAny(numbers(v), "\r\n") {
				continue // a double containing a line end, which phonond never produces
			}
			r := bufio.NewReader(strings.NewReader(want))
			if _, err := respclient.Read(r); err != nil || r.Buffered() > 0 {
				t.Fatalf("%+v is %q in RESP%d: %v, %d bytes left", v, want, proto, err, r.Buffered())
			}
		}
	})
}

// numbers returns the texts of the doubles and large numbers in v.
func numbers(v resp.Value) (text string) {
	if v.Kind == resp.Double || v.Kind == resp.BigNumber {
		text = v.Str
	}
	for _, e := range v.Elems {
		text += numbers(e)
	}
	return text
}

func BenchmarkReply(b *testing.B) {
	value := resp.Str("a value of 24 characters")
	for _, bench := range []struct {
		name string
		v    resp.Value
	}{{"status", resp.OK}, {"integer", resp.Int(12345)}, {"bulk", value}, {"array", resp.List(value, value, value, value, value, value, value, value)}} {
		b.Run(bench.name, func(b *testing.B) {
			var buf []byte
			for range b.N {
				buf = AppendReplyParts(buf[:0], bench.v, 2, nil)
			}
		})
	}
}
