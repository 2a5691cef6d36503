package backup

import (
	"strconv"
	"strings"
	"time"

	"phonond/fsm"
	"phonond/redisproto/resp"
)

var errStopping = resp.Err("TRYAGAIN this node is stopping, and cannot ask the others for their fencing tokens; use another node")

// tokens implements PHONON.TOKENS [ABOVE token].
func (c *Commands) tokens(args [][]byte) resp.Value {
	switch {
	case len(args) == 3 && strings.EqualFold(string(args[1]), "ABOVE"):
		exactly := func(token uint64) (uint64, error) {
			_, err := fsm.TokensAbove(token)
			return token, err
		}
		if reply := c.raiseTokens(args[2], exactly); reply.IsError() {
			return reply
		}
	case len(args) != 1:
		return resp.ErrSyntax
	}
	last, err := c.Survey.LastToken()
	if err != nil {
		return errStopping
	}
	return resp.Int64(int64(last))
}

// raiseAfterImport implements PHONON.RAISE-TOKENS token.
func (c *Commands) raiseAfterImport(args [][]byte) resp.Value {
	return c.raiseTokens(args[1], fsm.TokensAbove)
}

// afterRestore returns the floor for the tokens after a restore, given the source cluster's highest token.
// The floor is the wall time in µs or, if the source's tokens were ahead of that, 2^40 above them.
func afterRestore(last uint64) (uint64, error) { return fsm.TokensAfterRestore(last, time.Now()) }

// raiseTokens makes every group issue fencing tokens above floor(token).
func (c *Commands) raiseTokens(token []byte, floor func(uint64) (uint64, error)) resp.Value {
	n, err := strconv.ParseUint(string(token), 10, 64)
	if err != nil {
		return resp.ErrNotInteger
	}
	if n, err = floor(n); err != nil {
		return resp.Err("ERR " + err.Error())
	}
	return c.onAllGroups(fsm.RaiseTokens, strconv.FormatUint(n, 10))
}
