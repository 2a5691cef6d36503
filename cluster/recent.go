package cluster

import (
	"phonond/cluster/metadata"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// recent reports whether all nodes know the commands with the flag [command.Recent], and always will.
func (n *Node) recent() bool { return n.supports(system.FeatureMembers) }

// supports reports whether the cluster works at a feature level, or above it.
func (n *Node) supports(level int) bool {
	s := n.state.Load()
	return s != nil && s.Features >= level
}

// refuseRecent returns the reply to a call that needs a higher feature level, from a client or a script. A node that starts does not know
// yet which commands the others know, so it asks the client to try again.
func (n *Node) refuseRecent(level int) (refusal resp.Value) {
	switch {
	case n.supports(level):
		return refusal
	case n.running.Load() == nil:
		return n.loading()
	case metadata.UpgradeHeld(n.state.Load()):
		return errHeldCommand
	}
	return resp.ErrRecent
}

// errHeldCommand is the reply to such a command while an operator holds the upgrade open.
var errHeldCommand = resp.Err("ERR this command can be used when the upgrade has ended, which an operator holds open: phononctl upgrade finish")
