// Package config loads and validates one node's configuration from a YAML file, PHONOND_* environment variables
// and flags. Each setting is an entry in a table in settings_*.go, which defines its key, flag, variable,
// default and text in docs/reference/configuration.md. cmd/phonond loads the configuration and passes it to the node.
// The package never opens a port or writes a file.
package config

import (
	"net"
	"slices"
	"strings"
	"time"

	"phonond/cluster/shared/input"
	"phonond/redisproto/acl"
)

// Config is the configuration of one node. The zero value is invalid: use [Default] or [Load]. Addresses have
// the form host:port.
type Config struct {
	// Node is the node's permanent id. If it is empty, the node generates one on first start and stores it in
	// DataDir.
	Node string
	// Region is this node's region. No default.
	Region string
	// DataDir is the directory for the node's data. No default.
	DataDir string
	// LogStore selects the Raft log store: bolt, wal, or [LogStoreAuto]. A data directory keeps the store it
	// was created with. Default auto.
	LogStore string
	// Regions lists the nodes that bootstrap the cluster. No default.
	Regions Regions
	// WitnessRegions are the regions that vote but own no keys. Default none.
	WitnessRegions []string
	// SurvivalGoal is the failure that every group must tolerate: [GoalNode] or [GoalRegion]. Default node.
	SurvivalGoal string
	// DefaultPlacement places keys that match no rule. If it is empty, a new cluster keeps them in the primary
	// region, and an existing cluster is unchanged.
	DefaultPlacement Placement
	// PlacementRules assign key prefixes to regions. Default none.
	PlacementRules Rules
	// Reads selects how a leader confirms its leadership before serving a read: quorum (ReadIndex) or lease.
	// Default quorum.
	Reads string
	// MaxStaleness bounds the staleness of local reads for READONLY clients. Default 5s.
	MaxStaleness time.Duration
	// RequestTimeout is how long a command may wait for a leader. Default 10s.
	RequestTimeout time.Duration
	// RepairAfter is how long a node must be down before its replicas are replaced. 0 turns repair off. Default 5m.
	RepairAfter time.Duration
	// MaxMemory limits, in bytes, the node's data, and its heap while it leads. Above it, the node's groups reject
	// commands that need more memory. 0 means no limit. auto is 0 until [Config.FitMemory] is called. Default auto.
	MaxMemory  Size
	autoMemory bool // max_memory is auto
	// Mirror configures, by region, an external Redis that receives copies of cached values. Default none.
	Mirror Mirrors
	// FinishUpgrade lets the node start although its data directory holds an upgrade from release 0.6.0 or older.
	// Default false.
	FinishUpgrade bool

	RESP     RESP
	Sentinel Sentinel
	Scripts  Scripts
	HTTP     HTTP
	Cluster  Cluster
	Gossip   Gossip
	Raft     Raft
	Snapshot Snapshot
	Disk     Disk
	Log      Log

	loadWarnings []string // warnings from Load about environment variables and secret files
}

// RESP configures the client port.
type RESP struct {
	// Listen is the address to listen on. Default 127.0.0.1:6379.
	Listen string
	// ReplicaListen is a second client port, on which the nearest replica serves reads. Default none.
	ReplicaListen string
	// TrustedListen is a further client port, which serves TrustedNetworks without a password or TLS. Default none.
	TrustedListen string
	// TrustedNetworks are the only networks from which TrustedListen accepts connections. Default none.
	TrustedNetworks Networks
	// TrustedUser is the ACL user of those connections. If it is empty, they have an application's permissions.
	TrustedUser string
	// Advertise is the address announced to clients. If it is empty, see [Config.RESPAddr].
	Advertise string
	// Password is the client password, or several on separate lines, any of which is accepted. Default none.
	Password Secret
	// PasswordFile is a file with the password. Default none.
	PasswordFile string
	// UsersFile is a Redis ACL file with the cluster's initial users. Default none.
	UsersFile string
	users     Secret // the content of UsersFile
	TLS       RESPTLS
	// PublicPlaintext lets ports without TLS serve clients at public addresses. Default false.
	PublicPlaintext bool
	// MaxClients is the maximum number of client connections. Default 10000.
	MaxClients int
	// IdleTimeout is how long a connection may be idle before it is closed. 0 means no limit. Default 0s.
	IdleTimeout time.Duration
	// OutputBuffer limits a client's unread replies, in bytes. Default 32mb.
	OutputBuffer Size
	// PubsubBuffer replaces OutputBuffer for subscribers. Default 32mb.
	PubsubBuffer Size
	// MaxBuffers limits the input and output buffers of all clients together, in bytes. 0 means no limit.
	// Default auto.
	MaxBuffers  Size
	autoBuffers bool // resp.max_buffers is auto: see [Config.MaxBuffers]
	// WriteTimeout is how long a client may take to read 64 KiB of its replies. Default 1m.
	WriteTimeout time.Duration
	// QueryBuffer is the maximum length of a command, in bytes. Default 63mb.
	QueryBuffer Size
	// MaxBulk is the maximum length of an argument, in bytes. Default 16mb.
	MaxBulk Size
	// MaxKey is the maximum length of a key, in bytes. Default 64kb.
	MaxKey Size
	// MaxTracked limits the keys tracked for client-side caching. 0 means no limit. Default 1000000.
	MaxTracked int
	// Debug controls which clients may use DEBUG: no, local or yes. Default no.
	Debug string
	// ClusterEnabled makes the node present itself as a Redis Cluster. Default false.
	ClusterEnabled bool
	// RedisVersion is the version that INFO and HELLO report. Default 7.0.15.
	RedisVersion string
	// CloseOnOutage closes a connection instead of replying that a group has no quorum. Default false.
	CloseOnOutage bool
}

// Passwords returns the accepted client passwords. It is empty if no password is required.
func (r *RESP) Passwords() []string {
	return slices.DeleteFunc(strings.Split(r.Password.Reveal(), "\n"), func(line string) bool { return line == "" })
}

// User is a line of [RESP.UsersFile].
type User struct {
	Number int // line number, starting at 1
	User   string
	Rules  []string
}

// Users returns the lines of UsersFile.
func (r *RESP) Users() (users []User) {
	lines, _ := acl.ParseFile(r.users.Reveal()) // validated by Load
	for _, line := range lines {
		users = append(users, User(line))
	}
	return users
}

// Sentinel configures the port for the Redis Sentinel protocol.
type Sentinel struct {
	// Listen is the address to listen on, or [Off]. Default off.
	Listen string
	// Advertise is the address announced to clients. If it is empty, see [Config.SentinelAddr].
	Advertise string
	// Names are the master names of the primary region's leader. Default mymaster.
	Names []string
	// Auth is [AuthOptional] or [AuthRequired]. Default optional.
	Auth string
	// TLS is auto, which follows RESP.TLS, or [Off]. Default auto.
	TLS string
	// Replicas makes Sentinel list the nodes' RESP.ReplicaListen ports as replicas. Default false.
	Replicas bool
}

// The values of [Sentinel.Auth].
const (
	AuthOptional = "optional"
	AuthRequired = "required"
)

// Scripts holds the limits for each script or function run by this node.
type Scripts struct {
	// Time limits a script's run time, including the commands that it calls. Default 8s.
	Time time.Duration
	// Steps limits the number of Lua VM steps. Default 50000000.
	Steps int
	// Memory is a script's memory budget; variables and arguments may use three quarters of it. Default 64mb.
	Memory Size
}

// RESPTLS configures TLS on the client port.
type RESPTLS struct {
	// Cert is a PEM file with the server's certificate chain. Without it, TLS is off. Default none.
	Cert string
	// Key is a PEM file with the certificate's key. Default none.
	Key string
	// ClientCA is a PEM file of CA certificates. If it is set, clients must present a certificate signed by one
	// of them. Default none.
	ClientCA string
}

// HTTP configures the port for probes, metrics and profiles.
type HTTP struct {
	// Listen is the address to listen on, or [Off]. Default 127.0.0.1:8379.
	Listen string
}

// Cluster configures the peer port, which carries Raft and forwarded commands.
type Cluster struct {
	// Name is the cluster's name. Nodes reject connections from other clusters. Default phonond.
	Name string
	// Listen is the address to listen on. Default 127.0.0.1:7379.
	Listen string
	// Advertise is the address that peers dial. If it is empty, Listen is used.
	Advertise string
	// Relay lets this node reach a peer through a third node when the direct link fails, and relay for others.
	// Default true.
	Relay bool
	TLS   ClusterTLS
}

// ClusterTLS names the files for mutual TLS between nodes.
type ClusterTLS struct {
	// Cert is a PEM file with this node's certificate chain. Without it, TLS is off. Default none.
	Cert string
	// Key is a PEM file with the certificate's key. Default none.
	Key string
	// CA is a PEM file with the cluster's CA certificates. Default none.
	CA string
}

// Gossip configures the TCP and UDP port for node discovery.
type Gossip struct {
	// Listen is the address to listen on. Default 127.0.0.1:7946.
	Listen string
	// Advertise is the address other nodes send to. Empty: see [Config.GossipAddr].
	Advertise string
	// Keys are encryption keys of 16, 24 or 32 bytes, in base64. The first encrypts; all of them can
	// decrypt. Default none.
	Keys Secrets
	// KeysFile is a file with one key per line. Default none.
	KeysFile string
}

// Raft configures leader election.
type Raft struct {
	// ElectionTimeout is how long a voter in a group's preferred region waits for its leader before it starts
	// an election. Default 1s.
	ElectionTimeout time.Duration
}

// Snapshot configures when a group takes a snapshot: as soon as any of the three limits is reached.
type Snapshot struct {
	// Interval is the time between snapshots of a group that changes. Default 2m.
	Interval time.Duration
	// Entries is the number of log entries between snapshots. Default 65536.
	Entries int
	// Bytes is the size of the log entries between snapshots. Default 64mb.
	Bytes Size
}

// Disk configures the handling of low disk space in DataDir.
type Disk struct {
	// Low is the free space, in bytes, below which the node rejects commands that need more space. 0 disables
	// the check. Default 256mb.
	Low Size
	// Reserve is the size in bytes of a ballast file that the node deletes when the disk is full. 0 means no
	// file. Default 64mb.
	Reserve Size
}

// Log configures the log, which goes to standard error.
type Log struct {
	// Level is the minimum log level. Default info.
	Level string
	// Format is text or json. Default text.
	Format string
}

// Off is the value that disables a port, or TLS on the Sentinel port.
const Off = "off"

// ClusterPort is the default port of peer addresses.
const ClusterPort = "7379"

// ClusterAddr returns the address that peers dial to reach this node.
func (c *Config) ClusterAddr() string {
	if c.Cluster.Advertise != "" {
		return input.WithPort(c.Cluster.Advertise, ClusterPort)
	}
	return c.Cluster.Listen
}

// RESPAddr returns the address announced to clients: RESP.Advertise if set, else RESP.Listen. A wildcard host
// is replaced by the host of [Config.ClusterAddr].
func (c *Config) RESPAddr() string {
	return advertisedAddr(c.RESP.Advertise, c.RESP.Listen, c.ClusterAddr())
}

// GossipAddr returns the address for gossip. The rules are those of [Config.RESPAddr].
func (c *Config) GossipAddr() string {
	return advertisedAddr(c.Gossip.Advertise, c.Gossip.Listen, c.ClusterAddr())
}

// SentinelAddr returns the announced address of the Sentinel port, or "" if it is off. The rules are those of
// [Config.RESPAddr], but a wildcard host is replaced by the host of that address.
func (c *Config) SentinelAddr() string {
	if c.Sentinel.Listen == Off {
		return ""
	}
	return advertisedAddr(c.Sentinel.Advertise, c.Sentinel.Listen, c.RESPAddr())
}

// SentinelReplicaAddr returns the address that Sentinel lists as this node's replica, or "" if there is none.
func (c *Config) SentinelReplicaAddr() string {
	if !c.Sentinel.Replicas {
		return ""
	}
	return advertisedAddr("", c.RESP.ReplicaListen, c.RESPAddr())
}

// advertisedAddr returns advertise if it is set, else listen. A wildcard host is replaced by the host of fallback.
func advertisedAddr(advertise, listen, fallback string) string {
	host, port, err := net.SplitHostPort(listen)
	if err != nil {
		return listen
	}
	if advertise != "" {
		return input.WithPort(advertise, port)
	}
	if !anyHost(host) {
		return listen
	}
	host, _, err = net.SplitHostPort(fallback)
	if err != nil {
		return listen
	}
	return net.JoinHostPort(host, port)
}

// anyHost reports whether host is a wildcard address.
func anyHost(host string) bool {
	ip := net.ParseIP(host)
	return host == "" || ip != nil && ip.IsUnspecified()
}

// LogStoreAuto is the value of [Config.LogStore] that selects the data directory's existing stores. A new
// directory gets bolt for the system group, and wal for the data groups.
const LogStoreAuto = "auto"

// The values of [Config.SurvivalGoal].
const (
	GoalNode   = "node"
	GoalRegion = "region"
)

// The values of [Config.Reads].
const (
	ReadsQuorum = "quorum"
	ReadsLease  = "lease"
)
