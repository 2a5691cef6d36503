package node

import (
	"log/slog"
	"path/filepath"

	"phonond/cluster/config"
	"phonond/cluster/internal/commands/admin"
	"phonond/cluster/internal/commands/backup"
	"phonond/cluster/internal/commands/info"
	"phonond/cluster/internal/commands/lockquery"
	"phonond/cluster/internal/commands/scripting"
	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/group/storage"
	"phonond/redisproto"
)

// Ignored returns a warning for each setting that has no effect because the cluster was bootstrapped with
// another value. It reads the cluster's values from the data directory.
func Ignored(conf *config.Config) []string {
	if s := membership.SavedState(conf.DataDir); s != nil {
		return membership.IgnoredSettings(conf, s)
	}
	return nil
}

// CheckData returns the warnings of [Ignored]. It returns an error if the node would not start because the data
// directory belongs to another node or holds an old upgrade, log_store does not match it, a new cluster's initial
// users are invalid, or [CheckUsersFile] fails.
func CheckData(conf *config.Config) (warnings []string, err error) {
	if err := membership.CheckIdentity(conf.DataDir, conf.Node, conf.Region); err != nil {
		return nil, err
	}
	if err := membership.CheckHold(conf, membership.SavedState(conf.DataDir)); err != nil {
		return nil, err
	}
	if err := CheckUsersFile(conf); err != nil {
		return nil, err
	}
	if conf.LogStore != config.LogStoreAuto {
		groups, _ := filepath.Glob(filepath.Join(conf.DataDir, "groups", "*"))
		for _, dir := range groups {
			if err := storage.CheckKind(conf.LogStore, dir); err != nil {
				return nil, err
			}
		}
	}
	if !membership.InCluster(conf.DataDir) {
		if err := checkUsers(conf); err != nil {
			return nil, err
		}
	}
	return Ignored(conf), nil
}

// CheckNew is like [CheckData] for a node without a data directory.
func CheckNew(conf *config.Config) (warnings []string, err error) { return nil, checkUsers(conf) }

// checkUsers returns an error if the configured users are invalid as the initial users of a new cluster.
func checkUsers(conf *config.Config) error {
	server, err := idleServer(conf)
	if err != nil {
		return err
	}
	defer server.Close()
	_, err = initialUsers(server, conf)
	return err
}

// idleServer returns a server that knows all commands, and must never run one. ACL rules name commands, so parsing them
// takes such a server.
func idleServer(conf *config.Config) (*redisproto.Server, error) {
	commands := localCommands{
		admin:     new(admin.Commands),
		backup:    new(backup.Commands),
		info:      new(info.Commands),
		locks:     new(lockquery.Commands),
		functions: new(scripting.Commands),
	}
	idle := new(backend)
	rc := respSettings(conf, slog.New(slog.DiscardHandler))
	rc.Commands = commands.all(idle)

	server, err := redisproto.New(rc, idle)
	if err != nil {
		return nil, err
	}
	server.SetPasswords(conf.RESP.Passwords())
	return server, nil
}
