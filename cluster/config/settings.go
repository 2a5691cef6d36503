package config

import (
	"fmt"
	"strings"
	"time"

	"phonond/cluster/placement"
)

// Setting is one row of the table of settings.
type Setting struct {
	Key     string // the name in the file: "resp.tls.cert"
	Default string // the default as text; empty for none
	Help    string // one or two sentences

	value value
}

// Flag returns the name of the setting's flag: "resp-tls-cert".
func (s Setting) Flag() string { return strings.NewReplacer(".", "-", "_", "-").Replace(s.Key) }

// Env returns the name of the setting's environment variable: "PHONOND_RESP_TLS_CERT".
func (s Setting) Env() string {
	return envPrefix + strings.ToUpper(strings.ReplaceAll(s.Key, ".", "_"))
}

// Kind describes the valid values: "duration, 100ms to 10m".
func (s Setting) Kind() string { return s.value.kind() }

// optional reports whether the setting may be empty.
func (s Setting) optional() bool {
	return s.Default == "" && s.Key != "region" && s.Key != "regions" && s.Key != "data_dir"
}

const httpDefault = "127.0.0.1:8379"

const envPrefix = "PHONOND_"

// Settings returns the table of settings. Their values are those of an empty Config.
func Settings() []Setting { return new(Config).settings() }

// Default returns a configuration in which every setting has its default.
func Default() *Config {
	c := new(Config)
	setDefaults(c.settings())
	return c
}

func setDefaults(settings []Setting) {
	for _, s := range settings {
		if s.Default == "" {
			continue
		}
		if err := s.value.Set(s.Default); err != nil {
			panic(fmt.Sprintf("config: default of %s: %v", s.Key, err))
		}
	}
}

// settings returns the table of settings. Their values are the fields of c.
func (c *Config) settings() []Setting {
	return []Setting{
		{"node", "", "The node's id, which never changes: letters, digits, '.', '_' and '-'. Without one, the node makes an id at its first start and keeps " +
			"it in data_dir. cluster.tls needs it, because the certificate has the id.", name(&c.Node)},
		{"region", "", "The region of this node, one of regions.", name(&c.Region)},
		{"data_dir", "", "The directory for the node's data. It belongs to one node, and is created if it does not exist.", path(&c.DataDir)},
		{"log_store", LogStoreAuto, "How the node stores its log: bolt or wal, which docs/deploy.md compares. auto is wal for a new data directory. An old one keeps " +
			"the kind with which it was made.",
			choice(&c.LogStore, LogStoreAuto, "bolt", "wal")},
		{"regions", "", "The nodes with which the cluster is made: for each region their cluster addresses, host or host:port. It must be the same on all " +
			"nodes, and list this node in its region, under the address that other nodes dial (cluster.advertise). The order says which regions are " +
			"near each other. The first region is the home of the cluster's own state.", regions(&c.Regions)},
		{"witness_regions", "", "Regions of the list that vote but own no keys and never lead. With a witness region, a cluster in two other regions survives the loss " +
			"of either.", list(&c.WitnessRegions)},
		{"survival_goal", string(placement.GoalNode), "What may fail while all groups go on working: any one node, or any one region. The goal region needs five nodes in three regions, and " +
			"every write waits for another region. Read only when the cluster is made; later, phononctl survive changes it.",
			choice(&c.SurvivalGoal, placement.GoalNode, placement.GoalRegion)},
		{"default_placement", "", "Where keys live that no placement rule matches. primary: in the primary region, the first of regions that is not a witness region; " +
			"commands, transactions and scripts may then use any keys together. spread: in all regions, each key by its slot. Default for a new " +
			"cluster: primary. Read only when the cluster is made.",
			optional(choice(&c.DefaultPlacement, placement.DefaultPrimary, placement.DefaultSpread))},
		{"placement_rules", "", "Prefixes of keys that live in the given region, or, with the word spread, in all regions by their slots. The longest matching prefix " +
			"decides. With the word everywhere, every region answers reads of the keys: see reads.md. A prefix is compared with the key's tag: the text in braces, or the resource of phonon's own keys, or else the whole key. " +
			"Read only when the cluster is made.", rules(&c.PlacementRules)},
		{"reads", ReadsQuorum, "How a leader makes sure that it still leads before it answers a read. quorum: it asks the other voters, which costs a round trip where " +
			"they are in other regions. lease: they promise for half of raft.election_timeout not to elect another leader, so that it answers at once. " +
			"This relies on clocks that run equally fast, up to 1 %. It works when more than half of the voters have it.", choice(&c.Reads, ReadsQuorum, ReadsLease)},
		{"max_staleness", "5s", "How old the replies may be that a client gets from the nearest replica after READONLY, or at resp.replica_listen.", duration(&c.MaxStaleness, 100*time.Millisecond, time.Hour)},
		{"request_timeout", "10s", "How long a command may wait for a leader before the client gets an error.", duration(&c.RequestTimeout, 100*time.Millisecond, time.Minute)},
		{"max_memory", "0", "The highest memory use, as used_memory in INFO. Above it, the groups that this node leads accept only commands that need no more " +
			"memory: reads, deletes, releases, renewals, expiry. Other commands get the error OOM. No key is evicted. 0 means no limit.", size(&c.MaxMemory, 0, 1<<44)},
		{"mirror", "", "A Redis in a region that gets copies of cached payloads, for readers that can use only Redis. Each region has settings of its own, " +
			"listed under mirror. In a flag or variable, write them as in the file, on one line. When the cluster is made, every group gets two " +
			"replicas in each region with a mirror.", mirrors(&c.Mirror)},

		{"resp.listen", "127.0.0.1:6379", "The address to listen on for clients.", address(&c.RESP.Listen)},
		{"resp.replica_listen", "", "A second address to listen on for clients. On its connections, the nearest replica answers reads, as after READONLY.", optional(address(&c.RESP.ReplicaListen))},
		{"resp.advertise", "", "The address that clients are given for this node. Default: resp.listen, or the host of cluster.advertise if the node listens on all " +
			"addresses.", target(&c.RESP.Advertise)},
		{"resp.password", "", "The password that clients need. Without one, only clients on this machine are accepted, and with resp.tls.client_ca also those with a certificate.", secret(&c.RESP.Password)},
		{"resp.password_file", "", "A file with the password, instead of resp.password. If it has several lines, clients may use any of them. Blank lines and comments are skipped. Other users must not be able to read it.", path(&c.RESP.PasswordFile)},
		{"resp.users_file", "", "A file with the users that a new cluster begins with, in the format of Redis's ACL files. It must be equal on all nodes. Later, ACL SETUSER changes them. Other users of the machine must not be able to read the file.", path(&c.RESP.UsersFile)},
		{"resp.tls.cert", "", "The server's certificate chain, a PEM file.", path(&c.RESP.TLS.Cert)},
		{"resp.tls.key", "", "The certificate's key, a PEM file. Other users must not be able to read it.", path(&c.RESP.TLS.Key)},
		{"resp.tls.client_ca", "", "Authorities of client certificates, a PEM file. If it is set, clients need a certificate of one of them.", path(&c.RESP.TLS.ClientCA)},
		{"resp.max_clients", "10000", "The highest number of client connections. It is reduced, with a warning in the log, if the system allows too few open files.", count(&c.RESP.MaxClients, 1, 1_000_000)},
		{"resp.idle_timeout", "0s", "Connections that are silent for this long are closed, except those of subscribers, monitors and clients whose command waits. 0s " +
			"means never.", duration(&c.RESP.IdleTimeout, 0, 30*24*time.Hour)},
		{"resp.output_buffer", "32mb", "The highest size of a client's unread replies. A client with more is disconnected. A reply that is longer by itself is sent as " +
			"fast as the client reads.", size(&c.RESP.OutputBuffer, 1<<20, 1<<30)},
		{"resp.pubsub_buffer", "32mb", "The limit instead of resp.output_buffer for a client with subscriptions. Such a client is also disconnected if it has more than 8 MiB " +
			"unread for a minute.", size(&c.RESP.PubsubBuffer, 1<<20, 1<<30)},
		{"resp.max_buffers", "128mb", "The highest size of the unfinished commands and unread replies of all clients together. Above it, the client that holds most is " +
			"disconnected, unless that is less than 128 KiB. 0 means no limit.", size(&c.RESP.MaxBuffers, 0, 1<<40)},
		{"resp.write_timeout", "1m", "How long a client may take to read 64 KiB of its replies. A slower client is disconnected.", duration(&c.RESP.WriteTimeout, time.Second, time.Hour)},
		{"resp.query_buffer", "63mb", "The highest length of a command with all its arguments. If resp.max_bulk is more, the limit is 64 KiB above that. " +
			"A client that sends a longer command is disconnected.", size(&c.RESP.QueryBuffer, 1<<20, 63<<20)},
		{"resp.max_bulk", "16mb", "The highest length of an argument. A client that sends a longer argument is disconnected.", size(&c.RESP.MaxBulk, 64<<10, 32<<20)},
		{"resp.max_key", "64kb", "The highest length of a key. Commands with longer keys get an error.", size(&c.RESP.MaxKey, 64, 16<<20)},
		{"resp.max_tracked", "1000000", "How many keys the node remembers for clients with CLIENT TRACKING. A key counts once for each client that has read it, and once more for " +
			"each 256 bytes of its name. Above the limit, clients are told to read some keys again. 0 means no limit.", count(&c.RESP.MaxTracked, 0, 1_000_000_000)},
		{"resp.debug", "no", "Which clients may use DEBUG: none, those on this machine, or all.", synonyms(choice(&c.RESP.Debug, "no", "local", "yes"), YesNo)},
		{"resp.cluster_enabled", "false", "Whether the node presents itself as a Redis Cluster instead of a single Redis: INFO has cluster_enabled:1, and CLUSTER NODES and " +
			"CLUSTER INFO describe the cluster. Some programs do not start without that. Every node accepts every command in either case.", boolean(&c.RESP.ClusterEnabled)},

		{"scripts.time", "8s", "How long a script or function may run, with the commands that it calls. If it runs longer than request_timeout, its client gets the " +
			"error TIMEOUT. All limits are those of the leader of its keys' group.", duration(&c.Scripts.Time, 10*time.Millisecond, time.Minute)},
		{"scripts.steps", "50000000", "How many steps the program of a script may take. 50 million take a second or two.", count(&c.Scripts.Steps, 100_000, 100_000_000_000)},
		{"scripts.memory", "64mb", "The memory for the variables and arguments of a script, which may take three quarters of it.", size(&c.Scripts.Memory, 4<<20, 16<<30)},

		{"http.listen", httpDefault, "The address to listen on for probes, metrics and profiles, or off. It uses resp.tls and the password for clients; the probes need neither " +
			"a password nor a certificate.", addressOrOff(&c.HTTP.Listen)},

		{"cluster.name", "phonond", "The cluster's name. Nodes refuse connections from another cluster.", name(&c.Cluster.Name)},
		{"cluster.listen", "127.0.0.1:7379", "The address to listen on for other nodes. If other machines can reach it, cluster.tls is required.", address(&c.Cluster.Listen)},
		{"cluster.advertise", "", "The address that other nodes dial. Default: cluster.listen.", target(&c.Cluster.Advertise)},
		{"cluster.tls.cert", "", "This node's certificate chain, a PEM file. The certificate needs the URI phonond://CLUSTER/REGION/NODE as a subject alternative name.", path(&c.Cluster.TLS.Cert)},
		{"cluster.tls.key", "", "The certificate's key, a PEM file. Other users must not be able to read it.", path(&c.Cluster.TLS.Key)},
		{"cluster.tls.ca", "", "The authorities that sign the nodes' certificates, a PEM file.", path(&c.Cluster.TLS.CA)},

		{"gossip.listen", "127.0.0.1:7946", "The address to listen on for gossip, by which nodes find each other, TCP and UDP. If other machines can reach it, gossip.keys are " +
			"required.", address(&c.Gossip.Listen)},
		{"gossip.advertise", "", "The address to which other nodes send gossip. Default: gossip.listen, or the host of cluster.advertise if the node listens on all " +
			"addresses.", target(&c.Gossip.Advertise)},
		{"gossip.keys", "", "Encryption keys of 16, 24 or 32 bytes in base64, the same on all nodes. The first key encrypts, and all of them can decrypt, so keys " +
			"can be replaced while the cluster runs.", secrets(&c.Gossip.Keys)},
		{"gossip.keys_file", "", "A file with the keys, one in each line, instead of gossip.keys. Other users must not be able to read it.", path(&c.Gossip.KeysFile)},

		{"raft.election_timeout", "1s", "How long a voter of the home region waits for a silent leader before it starts an election. Use about seven times the longest round " +
			"trip between two regions, and the same value on all nodes.", duration(&c.Raft.ElectionTimeout, 100*time.Millisecond, time.Minute)},

		{"snapshot.interval", "2m", "The longest time between two snapshots of a group that changes.", duration(&c.Snapshot.Interval, time.Second, 24*time.Hour)},
		{"snapshot.entries", "65536", "The highest number of log entries between two snapshots of a group.", count(&c.Snapshot.Entries, 64, 100_000_000)},
		{"snapshot.bytes", "64mb", "The highest size of the log entries between two snapshots of a group.", size(&c.Snapshot.Bytes, 1<<20, 64<<30)},

		{"disk.low", "256mb", "Free space on the disk of data_dir. With less, or with less than an eighth of the disk if that is smaller, the node accepts only " +
			"commands that need no more space: reads, deletes, releases, renewals, expiry. With less than an eighth of this value it writes " +
			"nothing. 0 turns the check off.", size(&c.Disk.Low, 0, 1<<40)},
		{"disk.reserve", "64mb", "The size of a file in data_dir that the node deletes when the disk is full, to have some space left. It is at most half of disk.low. 0 " +
			"means no such file.", size(&c.Disk.Reserve, 0, 1<<40)},

		{"log.level", "info", "The lowest level of the messages that are logged.", synonyms(choice(&c.Log.Level, "debug", "info", "warn", "error"), levelName)},
		{"log.format", "text", "The format of the log, which goes to standard error.", choice(&c.Log.Format, "text", "json")},
	}
}
