package cluster

import (
	"context"

	"phonond/cluster/group"
	"phonond/cluster/metadata"
	"phonond/redisproto"
	"phonond/redisproto/command"
)

// publishScripts sends the messages that scripts have published to the subscribers of all nodes.
func (n *Node) publishScripts(messages []group.Message) {
	sent := make([]redisproto.Message, len(messages))
	for i, m := range messages {
		sent[i] = redisproto.Message{Shard: m.Shard, Channel: m.Channel, Payload: m.Payload}
	}
	n.bus.spread(sent)
}

// elsewhere returns a function that names what a call of a script needs from other groups. See
// [group.Config].
func (n *Node) elsewhere(group string) func(c *command.Call) string {
	return func(c *command.Call) string { return n.table.Load().Elsewhere(group, c) }
}

// refreshState gets the present state of the system group. It gives up soon if that has no leader.
func (n *Node) refreshState() {
	r := n.running.Load()
	if r == nil {
		return
	}
	ctx, cancel := context.WithTimeout(n.ctx, metadata.FollowTimeout)
	defer cancel()
	if text, err := r.state.Read(ctx); err == nil {
		n.follow(text)
	}
}
