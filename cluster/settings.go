package cluster

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"phonond/cluster/admin/backup"
	"phonond/cluster/config"
	"phonond/cluster/config/input"
	"phonond/cluster/metadata"
	"phonond/cluster/placement"
	"phonond/fsm"
	"phonond/redisproto"
)

// notifySetting chooses the key events that are published. The system group keeps it for all nodes.
const notifySetting = "notify-keyspace-events"

// followTimeout is how long a node waits until others have applied a changed setting, and followPause
// how often it checks its own replica of the system group.
const (
	followTimeout = 2 * time.Second
	followPause   = 5 * time.Millisecond
)

// eventClasses returns the value of notify-keyspace-events: classes of events, and kinds of channels.
func (n *Node) eventClasses() fsm.EventClass { return fsm.EventClass(n.events.Load()) }

// wantedEvents returns the events that a state machine has to report: always those of sessions, and
// those of keys if there is a channel for them.
func (n *Node) wantedEvents() fsm.EventClass {
	classes := n.eventClasses()
	if classes&(fsm.KeyspaceChannel|fsm.KeyeventChannel) == 0 {
		classes = 0
	}
	return classes | fsm.EventSession
}

// eventClassError is Redis's error for an unknown letter.
type eventClassError struct{}

func (eventClassError) Error() string {
	return "Invalid event class character. Use 'Ag$lshzxeKEtmdn'."
}

// notifyRow returns the row of CONFIG for notify-keyspace-events. When SET returns, all nodes that can
// be reached have applied the value.
func (n *Node) notifyRow() redisproto.Setting {
	return redisproto.Setting{
		Name: notifySetting,
		Get:  func() string { return n.eventClasses().String() },
		Set: func(value string) (func(context.Context) error, error) {
			classes, ok := fsm.ParseEventClasses(value)
			if !ok {
				return nil, eventClassError{}
			}
			return func(ctx context.Context) error { return n.changeSetting(ctx, notifySetting, classLetters(classes)) }, nil
		},
	}
}

// classLetters returns the letters of classes for the system group. Unlike String, it keeps an n beside
// an A.
func classLetters(c fsm.EventClass) string {
	letters := c.String()
	if c&fsm.EventNew != 0 && !strings.Contains(letters, "n") {
		letters += "n"
	}
	return letters
}

// changeSetting changes a setting of all nodes in the system group.
func (n *Node) changeSetting(ctx context.Context, name, value string) error {
	if n.running.Load() == nil {
		return metadata.ErrNotUp
	}
	_, err := n.state.Share(ctx, name, value)
	return err
}

// followAll waits until all nodes that can be reached have applied a state. It returns the others.
func (n *running) followAll(ctx context.Context, epoch uint64) (missing []string) {
	n.changing.Begin() // one change at a time, because a node answers only a few queries at once
	defer n.changing.End()
	return n.confirm(ctx, epoch)
}

func (n *running) confirm(ctx context.Context, epoch uint64) (missing []string) {
	ctx, cancel := context.WithTimeout(ctx, followTimeout)
	defer cancel()
	var (
		all sync.WaitGroup
		mu  sync.Mutex
	)
	for _, node := range n.state.Load().Nodes {
		if node.ID == n.self.ID {
			continue
		}
		all.Go(func() {
			if _, err := n.peers.Call(ctx, node.ID, "follow", strconv.AppendUint(nil, epoch, 10)); err != nil {
				n.log.Warn("a node has not confirmed a changed setting: it applies it when it has the entry", "other", node.ID, "error", err)
				mu.Lock()
				defer mu.Unlock()
				missing = append(missing, node.ID)
			}
		})
	}
	followed := n.followUntil(ctx, epoch)
	all.Wait()
	if !followed {
		missing = append(missing, n.self.ID)
	}
	slices.Sort(missing)
	return missing
}

// followUntil reads this node's replica of the system group until its state has the epoch, and applies
// that state. It also waits for what this node is doing for a restore that has ended in that state, and for clients that are held
// back in it: what follows, such as FLUSHALL, has to come after it. It returns false if ctx ends first.
func (n *running) followUntil(ctx context.Context, epoch uint64) bool {
	pause := time.NewTicker(followPause)
	defer pause.Stop()
	for s := n.state.Load(); s.Epoch < epoch || n.backup.Late(s) || s.Settings[backup.Setting] != "" && !n.restoring.quiet(); s = n.state.Load() {
		if local := n.groups[placement.System]; local != nil {
			n.follow(local.Read(metadata.Call("SYS.STATE"))[0])
		}
		select {
		case <-ctx.Done():
			return false
		case <-pause.C:
		}
	}
	return true
}

// logLevelRow is the setting for the lowest level of the messages that are logged.
func (n *Node) logLevelRow() redisproto.Setting {
	level := n.cfg.LogLevel
	if level == nil {
		level = new(slog.LevelVar)
		_ = level.UnmarshalText([]byte(n.cfg.Config.Log.Level)) // the configuration was checked
	}
	return redisproto.Setting{
		Name: "loglevel",
		Get: func() string {
			for _, name := range []string{"debug", "notice", "warning"} {
				if named, _ := input.Level(name); level.Level() <= named {
					return name
				}
			}
			return "nothing"
		},
		Set: func(v string) (func(context.Context) error, error) {
			to, ok := input.Level(v)
			if !ok {
				return nil, errors.New("argument(s) must be one of the following: debug, verbose, notice, warning, nothing")
			}
			return func(context.Context) error { level.Set(to); return nil }, nil
		},
	}
}

// alwaysOn returns a boolean setting that cannot be turned off.
func alwaysOn(name string) redisproto.Setting {
	row := redisproto.Only(name, "yes")
	set := row.Set
	row.Set = func(value string) (func(context.Context) error, error) { return set(config.YesNo(value)) }
	return row
}

// maxMemoryRow is the setting max_memory. It logs a warning for a value that seems to lack its unit.
func (n *Node) maxMemoryRow() redisproto.Setting {
	row := redisproto.Bytes("maxmemory", &n.memory.limit, 0, 1<<44)
	set := row.Set
	row.Set = func(value string) (func(context.Context) error, error) {
		apply, err := set(value)
		return func(ctx context.Context) error {
			err := apply(ctx)
			if w := config.Size(n.memory.limit.Load()).UnitWarning(row.Name); w != "" {
				n.log.Warn(w)
			}
			return err
		}, err
	}
	return row
}

// settings returns the rows of CONFIG that package redisproto does not have.
func (n *Node) settings() []redisproto.Setting {
	_, port, _ := net.SplitHostPort(n.self.RESPAddr)
	isCluster := "no"
	if n.cfg.Config.RESP.ClusterEnabled {
		isCluster = "yes"
	}
	return append(n.packingRows(),
		// An acknowledged write is on the disks of a majority. The setting of Redis that promises most
		// is an append-only file that is always synced.
		redisproto.Only("save", ""), alwaysOn("appendonly"), redisproto.Only("appendfsync", "always"),
		redisproto.Only("maxmemory-policy", "noeviction"), n.maxMemoryRow(),
		redisproto.Fixed("cluster-enabled", isCluster), redisproto.Fixed("port", port), redisproto.Fixed("dir", n.cfg.Config.DataDir),
		// StackExchange.Redis reads this setting at each connection. It concerns replicas of Redis's
		// kind, and no node is one.
		redisproto.Fixed("replica-read-only", "yes"), redisproto.Fixed("slave-read-only", "yes"),
		n.logLevelRow(),
		n.notifyRow(),
	)
}
