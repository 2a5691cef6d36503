package config

import "time"

// This file declares the settings of the node itself, of its storage, and of its place in the cluster.

func (c *Config) generalSettings() []Setting {
	return []Setting{
		{
			Key: "node",
			Help: "The node's permanent id: letters, digits, '.', '_' and '-'. If unset, the node generates one on " +
				"first start and stores it in data_dir. Required with cluster.tls, because the certificate carries " +
				"the id.",
			value: name(&c.Node),
		},
		{
			Key:   "region",
			Help:  "This node's region. It must be listed in regions.",
			value: name(&c.Region),
		},
		{
			Key:   "data_dir",
			Help:  "The node's data directory. It is created if missing, and must not be shared with another node.",
			value: path(&c.DataDir),
		},
		{
			Key:     "log_store",
			Default: LogStoreAuto,
			Help: "The Raft log store: bolt or wal, compared in docs/operate/plan.md. With auto, a new data directory " +
				"uses bolt for the group system and wal for the data groups, and an existing one keeps its stores.",
			value: choice(&c.LogStore, LogStoreAuto, "bolt", "wal"),
		},
		{
			Key: "regions",
			Help: "The nodes that bootstrap the cluster: their peer addresses (host or host:port) by region. It " +
				"must be identical on all nodes, and list this node under its region with its cluster.advertise " +
				"address. Adjacent regions count as close to each other. The first region is the home of the system " +
				"group.",
			value: regions(&c.Regions),
		},
		{
			Key: "witness_regions",
			Help: "Regions that vote but own no keys and do not keep leadership. Their nodes store all data of the " +
				"groups in which they vote. A witness region lets a two-region cluster survive the loss of either " +
				"region.",
			value: list(&c.WitnessRegions),
		},
		{
			Key:     "survival_goal",
			Default: GoalNode,
			Help: "The failure that every group must survive: any one node, or any one region. region needs " +
				"2 + 2 or 2 + 2 + 1 nodes, and makes every write wait for a second region. Read only at bootstrap; " +
				"change it later with phononctl survive.",
			value: choice(&c.SurvivalGoal, GoalNode, GoalRegion),
		},
		{
			Key: "default_placement",
			Help: "Placement of keys that match no rule. primary keeps them in the primary region, the first " +
				"non-witness region, so that commands, transactions and scripts can combine any keys. spread " +
				"distributes them over all regions by slot. Read only at bootstrap, where it defaults to primary.",
			value: optional(choice(&c.DefaultPlacement, PlacementPrimary, PlacementSpread)),
		},
		{
			Key: "placement_rules",
			Help: "Maps key prefixes to a region, or to spread for all regions by slot. The longest matching " +
				"prefix wins. everywhere lets every region serve reads of the keys: see docs/use/reads.md. " +
				"A prefix is matched against the key's tag: the text in braces, the resource name in phonon's own " +
				"keys, or else the whole key. Read only at bootstrap.",
			value: rules(&c.PlacementRules),
		},
		{
			Key:     "reads",
			Default: ReadsQuorum,
			Help: "How a leader confirms its leadership for a linearizable read. quorum contacts a quorum of " +
				"voters (ReadIndex), which costs a cross-region round trip if they are remote. lease replies " +
				"immediately under a leader lease of half of raft.election_timeout; it assumes clock drift of at " +
				"most 1%, and takes effect once a quorum of voters enables it.",
			value: choice(&c.Reads, ReadsQuorum, ReadsLease),
		},
		{
			Key:     "max_staleness",
			Default: "5s",
			Help: "Maximum staleness of reads served by the nearest replica, after READONLY or on " +
				"resp.replica_listen.",
			value: duration(&c.MaxStaleness, 100*time.Millisecond, time.Hour),
		},
		{
			Key:     "request_timeout",
			Default: "10s",
			Help:    "How long a command may wait for a leader before the client gets an error.",
			value:   duration(&c.RequestTimeout, 100*time.Millisecond, time.Minute),
		},
		{
			Key:     "repair_after",
			Default: "5m",
			Help: "How long a node must be down before other nodes take over its votes and replicas, or off. Use " +
				"the same on all nodes.",
			value: durationOrOff(&c.RepairAfter, 5*time.Second, 30*24*time.Hour),
		},
		{
			Key:     "max_memory",
			Default: memoryAuto,
			Help: "Limit on used_memory, as shown by INFO. Commands that can add data get OOM in the groups that this " +
				"node leads once its heap reaches the limit, and in every group of which it has a replica once its " +
				"data do. auto is 60 % of the memory of the machine or container, or of GOMEMLIMIT if that is less. " +
				"0 means no limit.",
			value: autoSize{size(&c.MaxMemory, 0, 1<<44).(scalar[Size]), &c.autoMemory, 0},
		},
		{
			Key: "mirror",
			Help: "Per region, a Redis that receives copies of the keys, for readers that can use only " +
				"Redis. Its settings are listed under mirror. In a flag or variable, write the same YAML on one " +
				"line. Every group gets two replicas in each region with a mirror.",
			value: mirrors(&c.Mirror),
		},
		{
			Key:     "finish_upgrade",
			Default: "false",
			Help: "Start although the data directory holds an upgrade from release 0.6.0 or older, and give up " +
				"rolling it back. The flag needs no value.",
			value: boolean(&c.FinishUpgrade),
			bare:  true,
		},
	}
}

func (c *Config) clusterSettings() []Setting {
	return []Setting{
		{
			Key:     "cluster.name",
			Default: "phonond",
			Help:    "The cluster's name. Nodes reject connections from other clusters.",
			value:   name(&c.Cluster.Name),
		},
		{
			Key:     "cluster.listen",
			Default: "127.0.0.1:7379",
			Help:    "Listen address for peers. Unless it is a loopback address, cluster.tls is required.",
			value:   address(&c.Cluster.Listen),
		},
		{
			Key:   "cluster.advertise",
			Help:  "Address that peers dial. Default: cluster.listen.",
			value: target(&c.Cluster.Advertise),
		},
		{
			Key:     "cluster.relay",
			Default: "true",
			Help: "Whether this node reaches a peer through a third node while the direct link is down, and relays " +
				"for other nodes.",
			value: boolean(&c.Cluster.Relay),
		},
		{
			Key: "cluster.tls.cert",
			Help: "PEM file with this node's certificate chain. The certificate needs the URI " +
				"phonond://CLUSTER/REGION/NODE as a subject alternative name.",
			value: path(&c.Cluster.TLS.Cert),
		},
		{
			Key:   "cluster.tls.key",
			Help:  "PEM file with the certificate's key. It must not be world-readable.",
			value: path(&c.Cluster.TLS.Key),
		},
		{
			Key:   "cluster.tls.ca",
			Help:  "PEM file with the CAs that sign node certificates.",
			value: path(&c.Cluster.TLS.CA),
		},
	}
}

func (c *Config) gossipSettings() []Setting {
	return []Setting{
		{
			Key:     "gossip.listen",
			Default: "127.0.0.1:7946",
			Help: "TCP and UDP listen address for gossip, which nodes use to discover each other. Unless it is a " +
				"loopback address, gossip.keys is required.",
			value: address(&c.Gossip.Listen),
		},
		{
			Key: "gossip.advertise",
			Help: "Address that peers send gossip to. Default: gossip.listen, with the host of cluster.advertise " +
				"if that is a wildcard address.",
			value: target(&c.Gossip.Advertise),
		},
		{
			Key: "gossip.keys",
			Help: "Base64 encryption keys of 16, 24 or 32 bytes, identical on all nodes. The first encrypts and " +
				"all decrypt, so keys can be rotated without downtime.",
			value: secrets(&c.Gossip.Keys),
		},
		{
			Key:   "gossip.keys_file",
			Help:  "A file with one key per line, as an alternative to gossip.keys. It must not be world-readable.",
			value: path(&c.Gossip.KeysFile),
		},
	}
}

func (c *Config) raftSettings() []Setting {
	return []Setting{
		{
			Key:     "raft.election_timeout",
			Default: "1s",
			Help: "How long a voter in the home region waits without hearing from the leader before it starts an " +
				"election. Use about seven times the longest round trip between regions, and the same value on all " +
				"nodes.",
			value: duration(&c.Raft.ElectionTimeout, 100*time.Millisecond, time.Minute),
		},
	}
}

func (c *Config) snapshotSettings() []Setting {
	return []Setting{
		{
			Key:     "snapshot.interval",
			Default: "2m",
			Help:    "Maximum time between snapshots of a group that has changed.",
			value:   duration(&c.Snapshot.Interval, time.Second, 24*time.Hour),
		},
		{
			Key:     "snapshot.entries",
			Default: "65536",
			Help:    "Maximum number of log entries between snapshots of a group.",
			value:   count(&c.Snapshot.Entries, 64, 100_000_000),
		},
		{
			Key:     "snapshot.bytes",
			Default: "64mb",
			Help:    "Maximum size of the log entries between snapshots of a group.",
			value:   size(&c.Snapshot.Bytes, 1<<20, 64<<30),
		},
	}
}

func (c *Config) diskSettings() []Setting {
	return []Setting{
		{
			Key:     "disk.low",
			Default: "256mb",
			Help: "Low-space threshold for the disk of data_dir, capped at an eighth of the disk. Below it, the " +
				"node accepts only commands that need no more space (reads, deletes, releases, renewals, expiry). " +
				"Below an eighth of it, the node writes nothing. 0 disables the check.",
			value: size(&c.Disk.Low, 0, 1<<40),
		},
		{
			Key:     "disk.reserve",
			Default: "64mb",
			Help: "Size of a ballast file in data_dir, which the node deletes to regain space when the disk is " +
				"full. It is capped at half of disk.low. 0 means no file.",
			value: size(&c.Disk.Reserve, 0, 1<<40),
		},
	}
}

func (c *Config) logSettings() []Setting {
	return []Setting{
		{
			Key:     "log.level",
			Default: "info",
			Help:    "Minimum level of logged messages.",
			value:   synonyms(choice(&c.Log.Level, "debug", "info", "warn", "error"), levelName),
		},
		{
			Key:     "log.format",
			Default: "text",
			Help:    "The format of the log, which goes to standard error.",
			value:   choice(&c.Log.Format, "text", "json"),
		},
	}
}
