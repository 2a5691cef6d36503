package node

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/internal/peer/gossip"
	"phonond/cluster/shared/atomicfile"
	"phonond/fsm/system"
)

// dataDir is the locked data directory, with what the node reads from it before it opens any port.
type dataDir struct {
	lock      *os.File
	disk      *storage.SpaceMonitor
	identity  membership.Identity
	log       *slog.Logger  // adds the node id from identity
	saved     *system.State // the metadata of the last run, or nil
	book      *gossip.AddressBook
	positions *membership.Positions
}

// openDataDir creates the data directory if necessary, locks it and reads it.
func openDataDir(cfg Config) (_ *dataDir, err error) {
	conf := cfg.Config
	if err := atomicfile.MkdirAll(conf.DataDir, 0o700); err != nil {
		return nil, err
	}
	lock, err := storage.LockDir(conf.DataDir)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			lock.Close()
		}
	}()

	saved := membership.SavedState(conf.DataDir)
	if err := membership.CheckHold(conf, saved); err != nil {
		return nil, err
	}
	if err := CheckUsersFile(conf); err != nil {
		return nil, err
	}
	if err := atomicfile.RemoveLeftovers(conf.DataDir, ".json"); err != nil {
		cfg.Log.Warn("failed to remove temporary files", "error", err)
	}
	disk := newSpaceMonitor(cfg)
	id, err := membership.LoadIdentity(conf.DataDir, conf.Node, conf.Region)
	if err != nil {
		return nil, err
	}
	id.UsersFile = usersChecksum(conf)
	log := cfg.Log.With("node", id.Node)

	book, err := gossip.OpenAddressBook(filepath.Join(conf.DataDir, "nodes.json"), log)
	if errors.Is(err, gossip.ErrInvalidAddressBook) {
		return nil, fmt.Errorf("%w: delete the file; the node will then find its peers from its configuration", err)
	}
	if err != nil {
		return nil, err
	}
	positions, err := membership.OpenPositions(conf.DataDir, id.Mark)
	if err != nil {
		return nil, err
	}
	return &dataDir{lock: lock, disk: disk, identity: id, log: log, saved: saved, book: book, positions: positions}, nil
}

func newSpaceMonitor(cfg Config) *storage.SpaceMonitor {
	conf := cfg.Config
	stat := cfg.Space
	if stat == nil && cfg.Hooks.Storage == nil {
		stat = func() (free, total uint64, err error) { return storage.StatDisk(conf.DataDir) }
	}
	return storage.NewSpaceMonitor(conf.DataDir, uint64(conf.Disk.Low), uint64(conf.Disk.Reserve), stat, cfg.Log)
}
