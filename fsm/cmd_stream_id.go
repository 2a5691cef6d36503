package fsm

import (
	"math"

	"phonond/fsm/streamid"
	"phonond/redisproto/resp"
)

var errStreamID = resp.Err("ERR Invalid stream ID specified as stream command argument")

func idReply(a streamid.ID) resp.Value { return resp.Str(a.String()) }

// parseStreamRange parses the bounds of an id range, and returns them as inclusive bounds. A bound may be - or
// +, and is exclusive if prefixed with "(".
func parseStreamRange(start, end []byte) (from, to streamid.ID, errReply resp.Value) {
	from, beyond, ok := streamid.ParseBound(start, 0)
	if !ok {
		return from, to, errStreamID
	}
	if beyond {
		if from, ok = from.Next(); !ok {
			return from, to, resp.Err("ERR invalid start ID for the interval")
		}
	}
	to, beyond, ok = streamid.ParseBound(end, math.MaxUint64)
	if !ok {
		return from, to, errStreamID
	}
	if beyond {
		if to, ok = to.Previous(); !ok {
			return from, to, resp.Err("ERR invalid end ID for the interval")
		}
	}
	return from, to, errReply
}
