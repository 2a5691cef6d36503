package cluster

import (
	"context"
	"strconv"

	"phonond/cluster/clock"
	"phonond/cluster/rpc"
)

// answers has what this node answers other nodes, by the names of their questions.
func (n *Node) answers() map[string]rpc.Handler {
	return map[string]rpc.Handler{
		// goes on with the system group from the replica here
		"rescue": rpc.Action(n.rescueSystem),
		// waits until this node has applied an epoch of the system group's state
		"follow": n.confirmEpoch,
		// which certificates here should be replaced
		"certificates": rpc.JSON(func(struct{}) ([]string, error) { return n.endingCertificates(), nil }),
		// what is wrong with the configuration files here
		"config": rpc.JSON(func(struct{}) (string, error) { return n.configProblem(), nil }),
		// the wall clock here, and the time of day in the groups that this node leads
		"clock": rpc.JSON(func(struct{}) (clock.Answer, error) { return n.ownClock(), nil }),
		// waits until a key has changed in a group that this node leads
		"changes": n.answerChanges,
		// reads from a replica here, for clients that accept old replies
		"near": n.near.Answer,
		// the subscribers here, and clients that are named by their ids
		"pubsub": n.bus.answer,
	}
}

// confirmEpoch waits until this node has applied an epoch of the system group's state.
func (n *Node) confirmEpoch(in []byte) ([]byte, error) {
	epoch, err := strconv.ParseUint(string(in), 10, 64)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(n.ctx, followTimeout)
	defer cancel()
	if !n.running.Load().followUntil(ctx, epoch) {
		return nil, ctx.Err()
	}
	return nil, nil
}
