package backup

import (
	"strconv"

	"phonond/cluster/metadata"
	"phonond/fsm"
	"phonond/redisproto/resp"
)

// PHONON.RAISE-TOKENS token
func (c *Commands) raiseTokens(args [][]byte) resp.Value {
	token, err := strconv.ParseUint(string(args[1]), 10, 64)
	if err != nil {
		return resp.ErrNotInteger
	}
	return c.raiseTokensAbove(token)
}

// raiseTokensAbove makes every group issue fencing tokens above last, the highest token of another cluster.
func (c *Commands) raiseTokensAbove(last uint64) resp.Value {
	token, err := fsm.TokensAbove(last)
	if err != nil {
		return resp.Err("ERR " + err.Error())
	}
	if err := metadata.CheckFeatureLevel(c.State.Load(), metadata.RequiredFeatureLevel(fsm.RaiseTokens)); err != nil {
		return resp.Err("ERR fencing tokens cannot be raised during this upgrade: " + err.Error())
	}
	return c.onAllGroups(fsm.RaiseTokens, strconv.FormatUint(token, 10))
}
