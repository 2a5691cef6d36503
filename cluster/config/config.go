// Package config reads and checks the configuration of one node, from a YAML file, PHONOND_* variables
// and flags. Each setting is one row of a table in settings.go. The row gives its name in the file, its
// flag, its variable, its default and its line in docs/configuration.md. cmd/phonond reads the
// configuration and passes it to the node; this package opens no port and writes no file.
package config

import (
	"net"
	"slices"
	"strings"
	"time"

	"phonond/cluster/placement"
	"phonond/redisproto/acl"
)

// Config is the configuration of one node. Use [Default] or [Load] to make one: the zero value is not
// valid. Addresses have the form host:port.
type Config struct {
	// Node is the node's id, which never changes. If it is empty, the node makes an id at its first
	// start and keeps it in DataDir.
	Node string
	// Region is this node's region. No default.
	Region string
	// DataDir is the directory for the node's data. No default.
	DataDir string
	// LogStore is the kind of store for logs and votes: bolt, wal, or [LogStoreAuto]. A data directory keeps the kind that
	// it was made with. Default auto.
	LogStore string
	// Regions lists the nodes with which the cluster is made. No default.
	Regions Regions
	// WitnessRegions are the regions that vote but own no keys. Default none.
	WitnessRegions []string
	// SurvivalGoal says what may fail while all groups go on working. Default node.
	SurvivalGoal placement.Goal
	// DefaultPlacement decides where keys live that no rule matches. If it is empty, a new cluster
	// keeps them in the primary region, and an existing cluster does not change.
	DefaultPlacement placement.Default
	// PlacementRules decide by prefix in which region keys live. Default none.
	PlacementRules Rules
	// Reads says how a leader makes sure that it still leads when it answers a read: quorum or
	// lease. Default quorum.
	Reads string
	// MaxStaleness is how old the replies of replicas may be, to clients that have sent READONLY. Default 5s.
	MaxStaleness time.Duration
	// RequestTimeout is how long a command may wait for a leader. Default 10s.
	RequestTimeout time.Duration
	// MaxMemory is the highest size of the heap, in bytes. Above it, the groups that this node leads
	// accept only commands that need no more memory. 0 means no limit. Default 0.
	MaxMemory Size
	// Mirror has the settings of the regions whose cached payloads are copied to a Redis. Default none.
	Mirror Mirrors

	RESP     RESP
	Scripts  Scripts
	HTTP     HTTP
	Cluster  Cluster
	Gossip   Gossip
	Raft     Raft
	Snapshot Snapshot
	Disk     Disk
	Log      Log

	loadWarnings []string // warnings about variables and files with secrets, found by Load
}

// RESP configures the port for clients.
type RESP struct {
	// Listen is the address to listen on. Default 127.0.0.1:6379.
	Listen string
	// ReplicaListen is a second address to listen on for clients. On its connections, replicas near the client answer reads. Default
	// none.
	ReplicaListen string
	// Advertise is the address that clients are given for this node. If it is empty, see
	// [Config.RESPAddr].
	Advertise string
	// Password is the password that clients need, or several in lines of their own: clients may use any. Default none.
	Password Secret
	// PasswordFile is a file with the password. Default none.
	PasswordFile string
	// UsersFile is a file with the first users of the cluster, in the format of Redis's ACL files. Default none.
	UsersFile string
	users     Secret // the content of UsersFile
	TLS       RESPTLS
	// MaxClients is the highest number of client connections. Default 10000.
	MaxClients int
	// IdleTimeout is how long a connection may be silent before it is closed. 0 means no limit. Default
	// 0s.
	IdleTimeout time.Duration
	// OutputBuffer is the highest size of a client's unread replies, in bytes. Default 32mb.
	OutputBuffer Size
	// PubsubBuffer is the limit instead of OutputBuffer for a client with subscriptions. Default 32mb.
	PubsubBuffer Size
	// MaxBuffers is the highest size of the unfinished commands and unread replies of all clients
	// together, in bytes. 0 means no limit. Default 128mb.
	MaxBuffers Size
	// WriteTimeout is how long a client may take to read 64 KiB of its replies. Default 1m.
	WriteTimeout time.Duration
	// QueryBuffer is the highest length of a command, in bytes. Default 63mb.
	QueryBuffer Size
	// MaxBulk is the highest length of an argument, in bytes. Default 16mb.
	MaxBulk Size
	// MaxKey is the highest length of a key, in bytes. Default 64kb.
	MaxKey Size
	// MaxTracked is how many keys the node remembers for clients that cache them. 0 means no limit.
	// Default 1000000.
	MaxTracked int
	// Debug says which clients may use DEBUG: no, local or yes. Default no.
	Debug string
	// ClusterEnabled makes the node present itself as a Redis Cluster. Default false.
	ClusterEnabled bool
}

// Passwords returns the passwords that clients may use, none if they need none.
func (r *RESP) Passwords() []string {
	return slices.DeleteFunc(strings.Split(r.Password.Reveal(), "\n"), func(line string) bool { return line == "" })
}

// Users returns the lines of UsersFile.
func (r *RESP) Users() []acl.Line {
	users, _ := acl.ParseFile(r.users.Reveal()) // Load has checked it
	return users
}

// Scripts has the limits of each script and function that this node runs.
type Scripts struct {
	// Time is how long a script may run, with the commands that it calls. Default 8s.
	Time time.Duration
	// Steps is how many steps its program may take. Default 50000000.
	Steps int
	// Memory is the memory for its variables and arguments, which may take three quarters of it. Default 64mb.
	Memory Size
}

// RESPTLS configures TLS on the port for clients.
type RESPTLS struct {
	// Cert is a PEM file with the server's certificate chain. Without it, connections are plain.
	// Default none.
	Cert string
	// Key is a PEM file with the certificate's key. Default none.
	Key string
	// ClientCA is a PEM file with authorities. If it is set, clients need a certificate of one of them.
	// Default none.
	ClientCA string
}

// HTTP configures the port for probes, metrics and profiles.
type HTTP struct {
	// Listen is the address to listen on, or [Off]. Default 127.0.0.1:8379.
	Listen string
}

// Cluster configures the port for other nodes, which carries Raft and forwarded commands.
type Cluster struct {
	// Name is the cluster's name. Nodes of different clusters refuse each other's connections. Default
	// phonond.
	Name string
	// Listen is the address to listen on. Default 127.0.0.1:7379.
	Listen string
	// Advertise is the address that other nodes dial. If it is empty, that is Listen.
	Advertise string
	TLS       ClusterTLS
}

// ClusterTLS has the files for mutual TLS between nodes.
type ClusterTLS struct {
	// Cert is a PEM file with this node's certificate chain. Without it, connections are plain. Default
	// none.
	Cert string
	// Key is a PEM file with the certificate's key. Default none.
	Key string
	// CA is a PEM file with the cluster's authorities. Default none.
	CA string
}

// Gossip configures the port by which nodes find each other, for TCP and UDP.
type Gossip struct {
	// Listen is the address to listen on. Default 127.0.0.1:7946.
	Listen string
	// Advertise is the address other nodes send to. Empty: see [Config.GossipAddr].
	Advertise string
	// Keys are encryption keys of 16, 24 or 32 bytes, in base64. The first encrypts; all of them can
	// decrypt. Default none.
	Keys Secrets
	// KeysFile is a file with the keys, one in each line. Default none.
	KeysFile string
}

// Raft configures the election of leaders.
type Raft struct {
	// ElectionTimeout is how long a voter of the home region waits for its leader before it starts an
	// election. Default 1s.
	ElectionTimeout time.Duration
}

// Snapshot says when a group writes a snapshot: as soon as one of the three limits is reached.
type Snapshot struct {
	// Interval is the time between snapshots of a group that changes. Default 2m.
	Interval time.Duration
	// Entries is the number of log entries between snapshots. Default 65536.
	Entries int
	// Bytes is the size of the log entries between snapshots. Default 64mb.
	Bytes Size
}

// Disk says when the disk of DataDir is low on space.
type Disk struct {
	// Low is an amount of free space, in bytes. With less, the node accepts only commands that need no
	// more space. 0 means that the disk is not watched. Default 256mb.
	Low Size
	// Reserve is the size of a file that takes up space, in bytes. The node deletes it when the disk is
	// full. 0 means no such file. Default 64mb.
	Reserve Size
}

// Log configures the log, which goes to standard error.
type Log struct {
	// Level is the lowest level that is logged. Default info.
	Level string
	// Format is text or json. Default text.
	Format string
}

// Off is the value of [HTTP.Listen] for no port.
const Off = "off"

// ClusterPort is the port of cluster addresses without a port.
const ClusterPort = "7379"

// ClusterAddr returns the address by which other nodes reach this one.
func (c *Config) ClusterAddr() string {
	if c.Cluster.Advertise != "" {
		return withPort(c.Cluster.Advertise, ClusterPort)
	}
	return c.Cluster.Listen
}

// RESPAddr returns the address by which clients reach this node: RESP.Advertise if that is set, else
// RESP.Listen. If the node listens on all addresses, it is the host that other nodes use.
func (c *Config) RESPAddr() string { return c.advertisedAddr(c.RESP.Advertise, c.RESP.Listen) }

// GossipAddr returns the address for gossip. The rules are those of [Config.RESPAddr].
func (c *Config) GossipAddr() string { return c.advertisedAddr(c.Gossip.Advertise, c.Gossip.Listen) }

func (c *Config) advertisedAddr(advertise, listen string) string {
	host, port, err := net.SplitHostPort(listen)
	if err != nil {
		return listen
	}
	if advertise != "" {
		return withPort(advertise, port)
	}
	if !anyHost(host) {
		return listen
	}
	if host, _, err = net.SplitHostPort(c.ClusterAddr()); err != nil {
		return listen
	}
	return net.JoinHostPort(host, port)
}

// withPort adds the port to an address without one.
func withPort(addr, port string) string {
	if _, _, err := net.SplitHostPort(addr); err == nil {
		return addr
	}
	if n := len(addr); n > 1 && addr[0] == '[' && addr[n-1] == ']' {
		addr = addr[1 : n-1]
	}
	return net.JoinHostPort(addr, port)
}

// anyHost reports whether host stands for all addresses.
func anyHost(host string) bool {
	ip := net.ParseIP(host)
	return host == "" || ip != nil && ip.IsUnspecified()
}

// loopback reports whether only this machine can reach a listener on addr.
func loopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return false
	}
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

// LogStoreAuto is the value of [Config.LogStore] for the kind of log store that a data directory has, and for wal in a new one.
const LogStoreAuto = "auto"

// The values of [Config.Reads].
const (
	ReadsQuorum = "quorum"
	ReadsLease  = "lease"
)
