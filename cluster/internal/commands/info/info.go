package info

import (
	"context"
	"fmt"
	"net"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group/lockstats"
	"phonond/cluster/internal/mirrortoredis"
	"phonond/cluster/internal/tasks"
	"phonond/cluster/status"
	"phonond/redisproto"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// info implements INFO [section [section ...]].
func (c *Commands) info(client *redisproto.Client, args [][]byte) resp.Value {
	server := c.Server.Get()
	return Reply(args, []Section{ // in Redis's order
		{Name: "Server", Fields: c.infoServer},
		{Name: "Clients", Fields: server.InfoClients},
		{Name: "Memory", Fields: c.infoMemory},
		{Name: "Persistence", Fields: c.infoPersistence},
		{Name: "Stats", Fields: c.infoStats},
		{Name: "Replication", Fields: func() []redisproto.Field {
			return append(roleFields(client), c.infoReplication()...)
		}},
		{Name: "CPU", Fields: CPU},
		{Name: "Modules", Fields: func() []redisproto.Field { return nil }},
		{Name: "Commandstats", Extra: true, Fields: server.InfoCommandStats},
		{Name: "Errorstats", Fields: server.InfoErrorStats},
		{Name: "Latencystats", Extra: true, Fields: server.InfoLatencyStats},
		{Name: "Cluster", Fields: c.infoCluster},
		{Name: "Phonond", Fields: c.infoPhonond},
		{Name: "Locks", Fields: c.infoLocks},
		{Name: "Mirror", Fields: func() []redisproto.Field { return c.infoMirror(client) }},
		{Name: "Keyspace", Fields: c.infoKeyspace},
	})
}

// Section is a section of a reply to INFO.
type Section struct {
	Name   string
	Extra  bool // the section appears only if it is named, or in INFO all and INFO everything
	Fields func() []redisproto.Field
}

// Reply formats the sections that the INFO command in args selects.
func Reply(args [][]byte, sections []Section) resp.Value {
	wants := func(name string) bool {
		return slices.ContainsFunc(args[1:], func(a []byte) bool { return strings.EqualFold(string(a), name) })
	}
	wantsAll := wants("all") || wants("everything")
	wantsDefault := len(args) == 1 || wants("default")

	var texts []string
	for _, s := range sections {
		if wantsAll || wants(s.Name) || wantsDefault && !s.Extra {
			texts = append(texts, "# "+s.Name+"\r\n"+lines(s.Fields()))
		}
	}
	return verbatim(strings.Join(texts, "\r\n"))
}

func field[T int | int64 | uint64 | string](name string, v T) redisproto.Field {
	return redisproto.Field{Name: name, Value: fmt.Sprint(v)}
}

// Mode returns the server mode that INFO and HELLO report: "cluster" or "standalone".
func Mode(conf *config.Config) string {
	if conf.RESP.ClusterEnabled {
		return "cluster"
	}
	return "standalone"
}

func (c *Commands) infoServer() []redisproto.Field {
	_, port, _ := net.SplitHostPort(c.Config.RESPAddr())
	now := time.Now()
	up := int64(now.Sub(c.Started).Seconds())
	executable, _ := os.Executable()
	return []redisproto.Field{
		field("redis_version", c.Config.RESP.RedisVersion),
		field("redis_git_sha1", "00000000"),
		field("redis_git_dirty", 0),
		field("redis_build_id", "0"),
		field("redis_mode", Mode(c.Config)),
		field("phonond_version", c.Version),
		field("os", runtime.GOOS+" "+runtime.GOARCH),
		field("arch_bits", strconv.IntSize),
		field("go_version", runtime.Version()),
		field("process_id", os.Getpid()),
		field("run_id", c.RunID),
		field("tcp_port", port),
		field("server_time_usec", now.UnixMicro()),
		field("uptime_in_seconds", up),
		field("uptime_in_days", up/86400),
		field("executable", executable),
		field("config_file", ""),
	}
}

// infoMemory reports the memory of the whole process, not only of the dataset.
func (c *Commands) infoMemory() []redisproto.Field {
	m := c.Memory.Used()
	peak := c.Memory.Peak.Load()
	limit := c.Memory.Limit.Load()
	u := health.ReadProcess()
	if u.Resident == 0 {
		u.Resident = m.Mapped
	}

	data, scripts := int64(0), 0
	for _, s := range c.Survey.Local.Statuses() {
		data += s.Bytes
		scripts = max(scripts, s.CachedScripts) // each group caches the scripts used with its keys
	}
	list := slices.Concat(
		sizeFields("used_memory", m.Heap),
		sizeFields("used_memory_rss", u.Resident),
		sizeFields("used_memory_peak", peak),
	)
	list = append(list,
		field("used_memory_peak_perc", fmt.Sprintf("%.2f%%", 100*float64(m.Heap)/float64(max(peak, 1)))),
		field("used_memory_overhead", m.Overhead),
		field("used_memory_dataset", data),
		field("used_memory_dataset_perc", fmt.Sprintf("%.2f%%", 100*float64(data)/float64(max(m.Heap, 1)))),
	)
	list = append(list, sizeFields("total_system_memory", u.Machine)...)
	list = append(list, sizeFields("maxmemory", limit)...)
	return append(list,
		field("maxmemory_policy", "noeviction"),
		field("mem_fragmentation_ratio", fmt.Sprintf("%.2f", float64(u.Resident)/float64(max(m.Heap, 1)))),
		field("mem_fragmentation_bytes", u.Resident-m.Heap),
		field("mem_clients_normal", c.Server.Get().ClientBuffers()),
		field("mem_allocator", "go"),
		field("lazyfree_pending_objects", 0),
		field("number_of_cached_scripts", scripts),
	)
}

// sizeFields returns a byte count as Redis does: as a number, and as a name_human field.
func sizeFields(name string, n int64) []redisproto.Field {
	text, units := fmt.Sprintf("%dB", n), "KMGT"
	for size := float64(n); size >= 1024 && units != ""; units = units[1:] {
		size /= 1024
		text = fmt.Sprintf("%.2f%c", size, units[0])
	}
	return []redisproto.Field{field(name, n), field(name+"_human", text)}
}

// infoStats adds the counters of the local replicas to those of the server. Fields that do not apply to
// phonond, such as forks, are 0.
func (c *Commands) infoStats() []redisproto.Field {
	expired := int64(0)
	for _, s := range c.Survey.Local.Statuses() {
		expired += s.Reaped
	}
	return append(c.Server.Get().InfoStats(),
		field("expired_keys", expired),
		field("evicted_keys", 0),
		field("sync_full", 0),
		field("sync_partial_ok", 0),
		field("sync_partial_err", 0),
		field("total_forks", 0),
		field("latest_fork_usec", 0),
	)
}

// CPU returns the fields of the section CPU, which describe the whole process.
func CPU() []redisproto.Field {
	u := health.ReadProcess()
	return []redisproto.Field{
		field("used_cpu_sys", fmt.Sprintf("%.6f", u.System.Seconds())),
		field("used_cpu_user", fmt.Sprintf("%.6f", u.User.Seconds())),
		field("used_cpu_sys_children", "0.000000"),
		field("used_cpu_user_children", "0.000000"),
	}
}

func (c *Commands) infoPersistence() []redisproto.Field {
	loading := 0
	if c.Router.Get() == nil || c.Gate.Err() != nil {
		loading = 1
	}
	// An acknowledged write is on disk on a quorum. Redis has no field for that, so report a current save and a
	// healthy AOF, which is what monitoring tools check.
	disk := c.Disk.Space()
	watched := c.Disk.Enabled()
	written := "ok"
	if disk.Level == status.SpaceFull {
		written = "err"
	}

	list := []redisproto.Field{
		field("loading", loading),
		field("async_loading", 0),
		field("rdb_changes_since_last_save", 0),
		field("rdb_bgsave_in_progress", 0),
		field("rdb_last_save_time", time.Now().Unix()),
		field("rdb_last_bgsave_status", "ok"),
		field("aof_enabled", 1),
		field("aof_rewrite_in_progress", 0),
		field("aof_last_bgrewrite_status", "ok"),
		field("aof_last_write_status", written),
		field("last_backup_time", max(metadata.LastBackup(c.State.Load()).Unix(), 0)),
	}
	if watched {
		list = append(list, field("disk_level", disk.Level.String()), field("disk_free", disk.Free))
	}
	return list
}

// roleFields returns the fields of INFO replication that depend on the client's port. The usual role is
// master, because every node accepts writes.
func roleFields(client *redisproto.Client) []redisproto.Field {
	host, port, replica := client.ReplicaOf()
	if !replica {
		return []redisproto.Field{field("role", "master")}
	}
	return []redisproto.Field{
		field("role", "slave"),
		field("master_host", host),
		field("master_port", port),
		field("master_link_status", "up"),
	}
}

// infoReplication lists no replicas. Tools read this section to discover Redis replicas, which nodes are not.
func (c *Commands) infoReplication() []redisproto.Field {
	return []redisproto.Field{
		field("connected_slaves", 0),
		field("master_failover_state", "no-failover"),
		field("master_replid", c.RunID),
		field("master_replid2", strings.Repeat("0", len(c.RunID))),
		field("master_repl_offset", 0),
		field("second_repl_offset", -1),
		field("repl_backlog_active", 0),
		field("repl_backlog_size", 0),
		field("repl_backlog_first_byte_offset", 0),
		field("repl_backlog_histlen", 0),
	}
}

func (c *Commands) infoCluster() []redisproto.Field {
	enabled := 0
	if c.Config.RESP.ClusterEnabled {
		enabled = 1
	}
	return []redisproto.Field{field("cluster_enabled", enabled)}
}

func (c *Commands) infoPhonond() []redisproto.Field {
	list := []redisproto.Field{field("node", c.Peers.Self), field("region", c.Config.Region)}
	if s := c.State.Load(); s != nil {
		list = append(list,
			field("cluster_id", s.ID),
			field("state_epoch", s.Epoch),
			field("default_placement", string(metadata.DefaultPlacement(s))),
		)
	}
	list = append(list,
		field("messages_lost", c.Broker.MessagesLost()),
		field("events_dropped", c.Broker.EventsDropped()),
	)
	for _, s := range c.Survey.Local.Statuses() {
		value := fmt.Sprintf("state=%s,leader=%s,term=%d,last_log=%d,commit=%d,"+
			"entries=%d,requests=%d,scripts=%d,script_retries=%d,waiting=%d,"+
			"snapshots=%d,snapshot_bytes=%d,snapshot_stall_us=%d,snapshot_ms=%d,restore_ms=%d",
			s.State, s.Leader, s.Term, s.LastLog, s.Commit,
			s.Entries, s.Requests, s.Scripts, s.ScriptRetries, s.Waiting,
			s.Snapshots, s.SnapshotBytes, s.SnapshotStall.Microseconds(), s.SnapshotTook.Milliseconds(),
			s.RestoreTook.Milliseconds())
		list = append(list, field("group_"+s.Group, value))
	}
	return list
}

// infoKeyspace counts the keys of each database in the whole cluster.
func (c *Commands) infoKeyspace() []redisproto.Field {
	router := c.Router.Get()
	if router == nil {
		return nil
	}
	// Clients send INFO when they connect, so a quick reply that omits a group is better than a late one.
	ctx, cancel := context.WithTimeout(c.Peers.Ctx, infoTimeout)
	defer cancel()

	owners := slices.DeleteFunc(c.Table.Load().Owners(c.State.Load().RegionNames()), router.LacksQuorum)
	var sizes [command.Databases]struct{ keys, expires, ttls int64 }
	replies := tasks.Map(owners, func(name string) resp.Value {
		return router.RunOne(ctx, 0, name, "KEYSPACE")
	})
	for _, reply := range replies {
		for _, db := range reply.Elems { // each element holds: database, keys, keys with a TTL, mean TTL
			size := &sizes[db.Elems[0].Int]
			size.keys += db.Elems[1].Int
			size.expires += db.Elems[2].Int
			size.ttls += db.Elems[2].Int * db.Elems[3].Int
		}
	}

	var list []redisproto.Field
	for db, s := range sizes {
		if s.keys > 0 {
			value := fmt.Sprintf("keys=%d,expires=%d,avg_ttl=%d", s.keys, s.expires, s.ttls/max(s.expires, 1))
			list = append(list, field(fmt.Sprintf("db%d", db), value))
		}
	}
	return list
}

// infoTimeout is how long INFO waits for the groups.
const infoTimeout = 500 * time.Millisecond

// infoMirror returns INFO's mirror section: the worst values of any group, then one field per group.
func (c *Commands) infoMirror(client *redisproto.Client) []redisproto.Field {
	list := c.Mirror.MirrorStatus()
	if list == nil {
		return nil
	}
	var groups []redisproto.Field
	last := mirrortoredis.Status{ErrorMs: -1}
	state := mirrortoredis.OK
	for _, s := range list {
		last.LagMs = max(last.LagMs, s.LagMs)
		last.Waiting += s.Waiting
		// Resync is worse than OK, and any other state is worse than both.
		if state == mirrortoredis.OK || state == mirrortoredis.Resync && s.State != mirrortoredis.OK {
			state = s.State
		}
		// Keep the most recent error. ErrorMs is its age, or negative if there was none.
		if s.ErrorMs >= 0 && (last.ErrorMs < 0 || s.ErrorMs < last.ErrorMs) {
			last.Error = s.Error
			last.ErrorMs = s.ErrorMs
		}
		value := fmt.Sprintf("role=%s,state=%s,lag_entries=%d,lag_ms=%d,waiting=%d,copied=%d,deleted=%d,commands=%d,resyncs=%d",
			s.Role, s.State, s.LagEntries, s.LagMs, s.Waiting, s.Copied, s.Deleted, s.Commands, s.Resyncs)
		groups = append(groups, field("mirror_group_"+s.Group, value))
	}
	return append([]redisproto.Field{
		field("mirror_state", string(state)),
		field("mirror_lag_ms", last.LagMs),
		field("mirror_waiting", last.Waiting),
		field("mirror_last_error", client.Reveal(last.Error)),
		field("mirror_last_error_ms", last.ErrorMs),
	}, groups...)
}

// infoLocks sums the lock, permit and reference counters of the groups that this node leads or has led.
func (c *Commands) infoLocks() []redisproto.Field {
	var t lockstats.Stats
	waiting, sessions := 0, 0
	for _, g := range c.Groups.All() {
		t.Add(g.LockStats())
		waiting += g.Waiters()
		sessions += g.Sessions()
	}
	list := []redisproto.Field{
		field("lock_granted", t.Granted),
		field("lock_contended", t.Contended),
		field("lock_released", t.Released),
		field("lock_expired", t.Expired),
		field("lock_forced", t.Forced),
		field("sessions_ended", t.Ended),
		field("fencing_rejects", c.Fencing.Load()),
		field("lock_waiters", waiting),
		field("sessions_open", sessions),
	}
	list = append(list, histogram("lock_wait", t.Wait)...)
	return append(list, histogram("lock_hold", t.Hold)...)
}

// histogram formats h with cumulative buckets, as Prometheus does.
func histogram(name string, h lockstats.Histogram) []redisproto.Field {
	var b strings.Builder
	total := int64(0)
	for i, bound := range lockstats.HistogramBounds() {
		total += h.Counts[i]
		fmt.Fprintf(&b, "le_%dms=%d,", bound.Milliseconds(), total)
	}
	total += h.Counts[len(h.Counts)-1]
	return []redisproto.Field{field(name, fmt.Sprintf("%scount=%d,sum_ms=%d", b.String(), total, h.Sum.Milliseconds()))}
}
