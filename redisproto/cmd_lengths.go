package redisproto

import (
	"fmt"
	"slices"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// CheckLengths returns the error that a client would get for a call with a key above maxKey, or with an oversized
// name. Scripts must obey the same limits, or they could create keys that no client can use.
func CheckLengths(spec *command.Spec, args [][]byte, maxKey int) (errReply resp.Value) {
	if longKey(spec, args, maxKey) {
		return errLongKey(maxKey)
	}
	if spec.TooLong != nil {
		if text := spec.TooLong(args); text != "" {
			return resp.Err(text)
		}
	}
	return errReply
}

// longKey reports whether one of the command's keys is longer than limit. Such a key may exist, as after the limit was
// lowered, so it can be deleted.
func longKey(spec *command.Spec, args [][]byte, limit int) bool {
	long := func(arg []byte) bool { return len(arg) > limit }
	if !spec.HasKeys() || !slices.ContainsFunc(args, long) || spec.Name == "del" || spec.Name == "unlink" {
		return false
	}
	keys, _ := spec.Keys(nil, args)
	return slices.ContainsFunc(keys, long)
}

func errLongKey(limit int) resp.Value {
	return resp.Err(fmt.Sprintf("ERR key is too long, the limit is %d bytes", limit))
}
