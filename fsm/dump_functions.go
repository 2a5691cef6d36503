package fsm

import (
	"phonond/fsm/rdb"
	"phonond/redisproto/resp"
)

// DumpLibraries returns the FUNCTION DUMP payload for the given library sources, in the format of Redis 7.0:
// [rdb.Function] and the source of each library, then the trailer that DUMP uses.
func DumpLibraries(codes []string) []byte {
	var w rdb.Writer
	for _, code := range codes {
		w.B = append(w.B, rdb.Function)
		w.Text(code)
	}
	return w.Seal(rdb.Version)
}

// ParseLibraries returns the code of the libraries in the payload of FUNCTION DUMP, which may come from Redis.
func ParseLibraries(b []byte) (codes []string, fault resp.Value) {
	if !rdb.Sealed(b) {
		return nil, errDumpChecksum
	}
	r := &rdb.Reader{B: b[:len(b)-rdb.TrailerLen]}
	for len(r.B) > 0 {
		if r.Uint(1) != rdb.Function {
			return nil, resp.Err("ERR given type is not a function")
		}
		if codes = append(codes, r.Text()); r.Bad {
			return nil, resp.Err("ERR Failed loading library data")
		}
	}
	return codes, fault
}
