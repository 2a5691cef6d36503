package health

import (
	"log/slog"
	"math"
	"syscall"

	"phonond/cluster/config"
)

// File descriptors that a node reserves besides those of its clients. Measured usage was always lower.
const (
	filesPerNode  = 128 // listeners, small files, handshakes, HTTP, and the spare descriptors of package atomicfile
	filesPerGroup = 32  // log segments, one snapshot being written and one being sent
	filesPerPeer  = 16  // connections of all groups to one other node
)

// MaxClients returns the initial client limit and the highest limit that CONFIG SET accepts, so that clients cannot
// exhaust the node's file descriptors. The initial limit is resp.max_clients unless RLIMIT_NOFILE is too low for that.
// If RLIMIT_NOFILE is very low, clients get a quarter of it.
func MaxClients(conf *config.Config, log *slog.Logger) (initial, highest int) {
	open := openFileLimit()
	nodes := 0
	for _, r := range conf.Regions {
		nodes += len(r.Hosts)
	}
	own := filesPerNode + (len(conf.Regions)+1)*filesPerGroup + (nodes-1)*filesPerPeer
	ports := 1
	if conf.Sentinel.Listen != config.Off {
		ports = 2 // the Sentinel port accepts as many clients again
	}

	initial = conf.RESP.MaxClients
	highest = max(max(open-own, open/4)/ports, 1)
	if initial > highest {
		log.Warn("maxclients has been reduced to compensate for a low limit of open files: for more clients raise 'ulimit -n' (LimitNOFILE of a systemd service)",
			"resp.max_clients", initial, "maxclients", highest, "open_files", open, "needed", ports*(initial-highest)+open)
	}
	return min(initial, highest), highest
}

// MaxHandshakes returns how many unidentified connections the cluster port may hold: fewer if RLIMIT_NOFILE is low, but
// enough for all peers to connect at once.
func MaxHandshakes() int { return min(max(openFileLimit()/16, 32), 256) }

func openFileLimit() int {
	var limit syscall.Rlimit // the Go runtime has already raised the soft limit to the hard limit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err == nil && uint64(limit.Cur) < math.MaxInt32 {
		return int(limit.Cur)
	}
	return math.MaxInt32
}
