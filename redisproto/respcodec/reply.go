package respcodec

import (
	"fmt"
	"slices"

	"github.com/tidwall/redcon"

	"phonond/redisproto/resp"
)

// AppendReply appends the encoding of v in the given protocol version, 2 or 3.
func AppendReply(b []byte, v resp.Value, proto int) []byte { return AppendReplyParts(b, v, proto, nil) }

// AppendReplyParts is like AppendReply, but passes the buffer to sink whenever it reaches [resp.PartSize].
// Allocating and copying one huge buffer would stall all goroutines during garbage collection.
func AppendReplyParts(b []byte, v resp.Value, proto int, sink resp.Sink) []byte {
	if proto >= 3 {
		return appendRESP3(b, v, sink)
	}
	return appendRESP2(b, v, sink)
}

// AppendArray appends the header of an array of n elements. The caller then appends the elements.
func AppendArray(b []byte, n int) []byte { return redcon.AppendArray(b, n) }

// appendRESP2 encodes v with redcon, mapping RESP3-only kinds to the nearest RESP2 kind.
func appendRESP2(b []byte, v resp.Value, sink resp.Sink) []byte {
	switch v.Kind {
	case resp.Simple:
		return redcon.AppendString(b, v.Str)
	case resp.Error:
		return redcon.AppendError(b, v.Str)
	case resp.Integer, resp.Bool:
		return redcon.AppendInt(b, v.Int)
	case resp.Bulk, resp.Double, resp.BigNumber, resp.Verbatim:
		return appendBulk(b, v.Str, sink)
	case resp.Nil, resp.None:
		return redcon.AppendNull(b)
	case resp.NilArray:
		return redcon.AppendArray(b, -1)
	case resp.Array, resp.Set, resp.Push, resp.Map, resp.Tuples:
		return appendElems(redcon.AppendArray(b, len(v.Elems)), v.Elems, 2, sink)
	case resp.Entries:
		return appendPairs(b, v.Elems, 2, sink)
	}
	panic(fmt.Sprint("codec: unknown kind ", v.Kind))
}

// appendRESP3 encodes the RESP3-only kinds of reply, and passes the others to appendRESP2.
func appendRESP3(b []byte, v resp.Value, sink resp.Sink) []byte {
	switch v.Kind {
	case resp.Nil, resp.NilArray, resp.None:
		return append(b, "_\r\n"...)
	case resp.Array:
		return appendElems(redcon.AppendArray(b, len(v.Elems)), v.Elems, 3, sink)
	case resp.Map, resp.Entries:
		return appendElems(appendCount(b, '%', len(v.Elems)/2), v.Elems, 3, sink)
	case resp.Set:
		return appendElems(appendCount(b, '~', len(v.Elems)), v.Elems, 3, sink)
	case resp.Push:
		return appendElems(appendCount(b, '>', len(v.Elems)), v.Elems, 3, sink)
	case resp.Tuples:
		return appendPairs(b, v.Elems, 3, sink)
	case resp.Double:
		return appendLine(b, ',', v.Str)
	case resp.BigNumber:
		return appendLine(b, '(', v.Str)
	case resp.Bool:
		if v.Int != 0 {
			return append(b, "#t\r\n"...)
		}
		return append(b, "#f\r\n"...)
	case resp.Verbatim:
		b = append(appendCount(b, '=', len("txt:")+len(v.Str)), "txt:"...)
		return append(resp.AppendText(b, v.Str, sink), "\r\n"...)
	}
	return appendRESP2(b, v, sink)
}

func appendElems(b []byte, elems []resp.Value, proto int, sink resp.Sink) []byte {
	for _, e := range elems {
		b = AppendReplyParts(b, e, proto, sink)
		if sink != nil && len(b) >= resp.PartSize {
			b = sink.Take(b)
		}
	}
	return b
}

// appendPairs appends a list of pairs.
func appendPairs(b []byte, elems []resp.Value, proto int, sink resp.Sink) []byte {
	b = redcon.AppendArray(b, len(elems)/2)
	for i := 0; i+1 < len(elems); i += 2 {
		b = appendElems(redcon.AppendArray(b, 2), elems[i:i+2], proto, sink)
	}
	return b
}

// bulkOverhead is an upper bound on the framing of a bulk string.
const bulkOverhead = 32

func appendBulk(b []byte, s string, sink resp.Sink) []byte {
	if sink != nil && len(s) > resp.PartSize {
		return append(resp.AppendText(appendCount(b, '$', len(s)), s, sink), "\r\n"...)
	}
	return redcon.AppendBulkString(slices.Grow(b, len(s)+bulkOverhead), s) // grow once, or a long string is copied twice
}

// appendCount appends a length line by writing an array header and replacing its type byte.
func appendCount(b []byte, lead byte, n int) []byte {
	at := len(b)
	b = redcon.AppendArray(b, n)
	b[at] = lead
	return b
}

func appendLine(b []byte, lead byte, s string) []byte {
	b = append(b, lead)
	b = append(b, s...)
	return append(b, "\r\n"...)
}
