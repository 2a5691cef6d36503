package history

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"phonond/redisproto/resp"
)

// maxWord is the maximum number of bytes printed for an argument or reply.
const maxWord = 200

// textOf returns a canonical text for a reply that does not depend on the protocol version or client library:
// all string types look alike, nested pairs are flattened, and unordered elements are sorted.
func textOf(command string, v resp.Value) string {
	switch v.Kind {
	case resp.Array, resp.Map, resp.Set, resp.Push, resp.Tuples, resp.Entries:
		elems := texts(nil, v)
		return "[" + strings.Join(sorted(elems, unordered[strings.ToLower(command)]), " ") + "]"
	case resp.Nil, resp.NilArray:
		return "nil"
	case resp.Integer, resp.Bool:
		return strconv.FormatInt(v.Int, 10)
	case resp.Error:
		return "error " + v.Str
	case resp.None:
		return "no reply"
	}
	return strconv.Quote(v.Str)
}

// texts appends the canonical texts of the elements of v, recursively.
func texts(dst []string, v resp.Value) []string {
	for _, e := range v.Elems {
		switch e.Kind {
		case resp.Array, resp.Map, resp.Set, resp.Push, resp.Tuples, resp.Entries:
			dst = texts(dst, e)
		default:
			dst = append(dst, textOf("", e))
		}
	}
	return dst
}

// word formats an argument, and quotes it if necessary.
func word(s string) string {
	if s == "" || strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' || r == '"' }) {
		return shorten(strconv.Quote(s))
	}
	return shorten(s)
}

func shorten(s string) string {
	if len(s) > maxWord {
		return fmt.Sprintf("%s...(%d bytes)", s[:maxWord], len(s))
	}
	return s
}

// instant formats a time since the start of the run.
func instant(t time.Duration) string {
	if t == Never {
		return "never"
	}
	return fmt.Sprintf("%.6f", t.Seconds())
}

// String formats the operation on one line: call and return in seconds since the start of the run, client,
// node, command and result.
func (o *Op) String() string {
	line := fmt.Sprintf("%12s %12s  c%d@%s  %s -> ", instant(o.Call), instant(o.Return), o.Client, o.Node, o.request())
	name := ""
	if len(o.Args) > 0 {
		name = o.Args[0]
	}
	switch {
	case o.Disconnected:
		line += "the client closed the connection"
	case o.Err != "":
		line += o.Outcome.String() + ": " + shorten(o.Err)
	case o.Outcome != Answered:
		line += o.Outcome.String() + ": " + shorten(o.Reply.Str)
	default:
		line += shorten(textOf(name, o.Reply))
	}
	if o.Batch != 0 {
		line += fmt.Sprintf("  (pipeline %d)", o.Batch)
	}
	return line
}

// request formats the commands of the operation and the values read from its watched keys.
func (o *Op) request() string {
	line := words(o.Args)
	for _, args := range o.Calls {
		line += "; " + words(args)
	}
	for _, w := range o.Watched {
		line += fmt.Sprintf(" (watched: %s is %s)", words(w.Args), shorten(textOf(w.Args[0], w.Reply)))
	}
	return line
}

func words(args []string) string {
	list := make([]string, len(args))
	for i, a := range args {
		list[i] = word(a)
	}
	return strings.Join(list, " ")
}

func isNil(v resp.Value) bool { return v.Kind == resp.Nil || v.Kind == resp.NilArray }
