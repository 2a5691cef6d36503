// Package launch gives the command phonond what it needs beyond the public API: the reasons for which a node must not
// restart, and the nodes of "phonond dev". It is not API.
package launch

import (
	"phonond/cluster/config"
	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/node"
)

// The errors with which a node ends its membership, or refuses its data directory.
var (
	ErrHeld           = membership.ErrHeld
	ErrLeft           = membership.ErrLeft
	ErrReplaced       = membership.ErrReplaced
	ErrStaleDirectory = membership.ErrStaleDirectory
	ErrTwin           = membership.ErrTwin
)

// CheckRestart returns an error if the data directory belongs to another node or region, or if resp.users_file has a
// change that the cluster lacks.
func CheckRestart(conf *config.Config) error {
	if err := membership.CheckIdentity(conf.DataDir, conf.Node, conf.Region); err != nil {
		return err
	}
	return node.CheckUsersFile(conf)
}
