package node

import (
	"crypto/sha256"
	"fmt"
	"strings"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/membership"
)

// usersChecksum identifies the rules in resp.users_file, which may be unset. Comments and spacing do not count.
func usersChecksum(conf *config.Config) string {
	h := sha256.New()
	for _, line := range conf.RESP.Users() {
		fmt.Fprintf(h, "%q %q\n", line.User, line.Rules)
	}
	return fmt.Sprintf("%x", h.Sum(nil)[:8])
}

// CheckUsersFile returns an error if resp.users_file has changed since the node's last start, and the cluster allows
// more than it does. The file applies only at bootstrap, but whoever edits it, as for Redis, takes the access for revoked.
//
// An unchanged file passes, because ACL SETUSER is meant to lead away from it.
func CheckUsersFile(conf *config.Config) error {
	if conf.RESP.UsersFile == "" {
		return nil
	}
	last, s := membership.LastUsersFile(conf.DataDir), membership.SavedState(conf.DataDir)
	if s == nil || last == "" || last == usersChecksum(conf) {
		return nil
	}

	server, err := idleServer(conf)
	if err != nil {
		return err
	}
	defer server.Close()
	inFile, err := initialUsers(server, conf)
	if err != nil {
		return err
	}
	if names := server.UsersBeyond(s.Users, inFile); len(names) > 0 {
		return fmt.Errorf("resp.users_file has changed, but applies only at bootstrap, so these users have passwords or "+
			"permissions that %s does not give them: %s. Change them with ACL SETUSER or ACL DELUSER, and remove the setting",
			conf.RESP.UsersFile, strings.Join(names, ", "))
	}
	return nil
}
