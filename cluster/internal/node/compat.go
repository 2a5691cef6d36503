package node

import (
	"phonond/cluster/internal/control/metadata"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// Up to 0.6.0: old nodes lack some commands, and cannot apply a message in the log.

// checkFeatureLevel returns an error reply if a client or script command needs a higher feature level than the
// cluster's. A starting node does not have the level yet, so it asks the client to retry.
func (b *backend) checkFeatureLevel(level int) (errReply resp.Value) {
	switch {
	case b.state.Supports(level):
		return errReply
	case !b.groups.Running():
		return b.startup.loading()
	case metadata.UpgradeHeld(b.state.Load()):
		return errUpgradeHeld
	}
	return resp.ErrVersionGated
}

// errUpgradeHeld rejects a new command while an operator keeps the cluster able to roll back (phononctl upgrade
// hold). Clients match on its first words.
var errUpgradeHeld = resp.Err("ERR this command can be used when the upgrade is finished; it is on hold, so run phononctl upgrade finish")

// legacyUnloggedMessages reports whether a transaction must publish outside its entry.
func (b *backend) legacyUnloggedMessages() bool { return !b.state.Supports(feature.Messages) }

// Up to 0.1.0: old nodes do not support CLIENT TRACKING.

// legacyCheckTracking returns an error reply while the cluster may have such a node.
func (b *backend) legacyCheckTracking() (errReply resp.Value) {
	switch {
	case b.state.Supports(feature.Members):
		return errReply
	case metadata.UpgradeHeld(b.state.Load()):
		return errUpgradeHeld
	}
	return errTrackingUnsupported
}

var errTrackingUnsupported = resp.Err("ERR CLIENT TRACKING needs the current release on all nodes. A new cluster takes a few seconds to learn its nodes' " +
	"releases, so try again; phononctl status lists the nodes that run an older release or are unreachable")
