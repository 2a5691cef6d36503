package cluster

import (
	"log/slog"
	"path/filepath"

	"phonond/cluster/config"
	"phonond/cluster/membership"
	"phonond/cluster/storage"
	"phonond/redisproto"
)

// Ignored lists the settings that have no effect because the node's cluster was made with others. It
// finds the cluster's settings in the data directory.
func Ignored(conf *config.Config) []string {
	if s := membership.StateIn(conf.DataDir); s != nil {
		return membership.IgnoredSettings(conf, s)
	}
	return nil
}

// CheckData returns what Ignored does, and an error if the node would not start because the directory is that of another node, or
// because of log_store or of the users that a new cluster begins with.
func CheckData(conf *config.Config) (warnings []string, err error) {
	if err := membership.CheckIdentity(conf.DataDir, conf.Node, conf.Region); err != nil {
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

// checkUsers returns an error if a new cluster cannot begin with the users in a configuration.
func checkUsers(conf *config.Config) error {
	n := &Node{cfg: Config{Config: conf}, log: slog.New(slog.DiscardHandler)}
	server, err := redisproto.New(n.respConfig(), backend{n})
	if err != nil {
		return err
	}
	defer server.Close()
	server.SetPasswords(conf.RESP.Passwords())
	_, err = firstUsers(server, conf)
	return err
}
