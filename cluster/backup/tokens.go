package backup

import (
	"fmt"
	"strconv"
	"strings"

	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// PHONON.RAISE-TOKENS token
func (c *Commands) raiseTokens(args [][]byte) resp.Value {
	token, err := strconv.ParseUint(string(args[1]), 10, 64)
	if err != nil {
		return resp.ErrNotInteger
	}
	return c.beginAbove(token)
}

// beginAbove makes the tokens of all groups go on above those of another cluster, whose highest token is last.
func (c *Commands) beginAbove(last uint64) resp.Value {
	token, err := fsm.TokensAbove(last)
	if err != nil {
		return resp.Err("ERR " + err.Error())
	}
	if c.State.Load().Features < system.FeatureMembers { // from that level on every node knows the command, so a dead one is no obstacle
		if missing := c.Survey.Unaware(fsm.RaiseTokens); len(missing) > 0 {
			return resp.Err(fmt.Sprintf("ERR fencing tokens can only be raised when all nodes are there and run a release that can do it; these do not answer, or run an older release: %s", strings.Join(missing, ", ")))
		}
	}
	return c.onAllGroups(fsm.RaiseTokens, strconv.FormatUint(token, 10))
}
