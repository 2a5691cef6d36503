package cluster

// How many open files a node needs besides those of its clients. Measured numbers were always lower.
const (
	filesOfNode  = 128 // listeners, small files, handshakes, HTTP, the spare descriptors of package durable
	filesOfGroup = 32  // segments of the log, one snapshot that is written and one that is sent
	filesOfPeer  = 16  // connections of all groups with another node
)

// clientLimit returns how many clients may connect, so that the node itself does not run out of open
// files. If the limit of open files is very low, clients get a quarter of it.
func clientLimit(open, regions, nodes int) int {
	own := filesOfNode + (regions+1)*filesOfGroup + (nodes-1)*filesOfPeer
	return max(open-own, open/4, 1)
}

// maxClients returns the limit of clients at the start, and the highest limit that CONFIG SET accepts.
// The first is resp.max_clients, or less if the system allows too few open files.
func (n *Node) maxClients() (now, most int) {
	conf, open, nodes := n.cfg.Config, maxOpenFiles(), 0
	for _, r := range conf.Regions {
		nodes += len(r.Hosts)
	}
	now, most = conf.RESP.MaxClients, clientLimit(open, len(conf.Regions), nodes)
	if now > most {
		n.log.Warn("maxclients has been reduced to compensate for a low limit of open files: for more clients raise 'ulimit -n' (LimitNOFILE of a systemd service)",
			"resp.max_clients", now, "maxclients", most, "open_files", open, "needed", now+open-most)
		now = most
	}
	return now, most
}
