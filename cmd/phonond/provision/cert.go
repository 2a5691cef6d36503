package provision

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"phonond/cluster/transport"
	"phonond/cluster/transport/pki"
)

const certUsage = `Usage: phonond cert [flags] REGION/NODE[=HOST[,HOST...]] ...

Makes what the nodes of a cluster need to trust each other and their clients. HOST is a name or an address by which clients
reach the node; without one it is the name of the node. Each node gets a directory: copy its files to /etc/phonond there.

Keep the directory. If the command is run again, it keeps the authorities, the gossip key and the password, and makes new
certificates for the nodes that are named. So it adds nodes, and renews certificates. A new certificate keeps the cluster's name
and the hosts of the one that it replaces. "phonond init" does the same, and also writes the configurations.

`

const (
	day        = 24 * time.Hour
	caValidity = 10 * 365 * day

	defaultCluster = "phonond"
	defaultClient  = "client"
	defaultDays    = 365

	forceUsage = "replace certificates of another cluster or region, and drop hosts that are not named"
)

// localHosts are in the certificate of every port for clients, for phononctl on the node.
var localHosts = []string{"localhost", "127.0.0.1", "::1"}

// maxLabel is how long a part of a host's name may be. In the certificates of nodes, the cluster stands in the place of a host.
const maxLabel = 63

// installDir is where a node has its files.
const installDir = "/etc/phonond"

// sharedFiles are made once for a cluster. A key stands before its certificate, which marks the pair as complete.
var sharedFiles = []string{"cluster-ca.key", "cluster-ca.crt", "clients-ca.key", "clients-ca.crt", "gossip.keys", "password"}

// certGenerator makes the certificates and secrets of a cluster.
type certGenerator struct {
	dir, cluster   string
	days           int
	clients        []string
	force          bool           // replace certificates that say something else
	nodes, servers *pki.Authority // sign for the ports of nodes and of clients
}

// node is a node, and the names and addresses by which it is reached.
type node struct {
	ID     string   `json:"id"`
	Region string   `json:"region"`
	Hosts  []string `json:"hosts"`          // other nodes dial the first
	Port   int      `json:"port,omitempty"` // for clients, if it is not the default
}

// Cert runs "phonond cert", and returns its exit code.
func Cert(args []string, stdout, stderr io.Writer) int {
	var m certGenerator
	flags := newFlags("cert", certUsage, stderr)
	flags.StringVar(&m.dir, "dir", "phonond-certs", "`directory` for the files")
	flags.StringVar(&m.cluster, "cluster", "", "the cluster's `name`, as in cluster.name (default: that in the directory's certificates, or phonond)")
	flags.IntVar(&m.days, "days", defaultDays, "for how many `days` the certificates are valid")
	flags.BoolVar(&m.force, "force", false, forceUsage)
	clients := flags.String("clients", defaultClient, "`names` of clients that get a certificate, such as billing,reports")
	return execute(flags, args, func(args []string) error {
		m.clients = splitList(*clients)
		nodes, err := parseCertNodes(args)
		if err != nil {
			return usageError{err}
		}
		if err := m.prepare(nodes, stdout); err != nil {
			return err
		}
		end, err := m.generate(nodes)
		if err != nil {
			return err
		}
		for _, n := range nodes {
			fmt.Fprintf(stdout, "%s: copy its files to %s of node %s\n", m.nodeDir(n.ID), installDir, n.ID)
		}
		for _, name := range m.clients {
			fmt.Fprintf(stdout, "%s: for a client\n", m.clientDir(name))
		}
		fmt.Fprintf(stdout, "The certificates end on %s. Keep %s in a safe place: it can make others.\n", end.Format(time.DateOnly), m.dir)
		return nil
	})
}

// parseCertNodes reads REGION/NODE=HOST,HOST.
func parseCertNodes(args []string) (nodes []node, err error) {
	if len(args) == 0 {
		return nil, errors.New("name the nodes: REGION/NODE=HOST")
	}
	for _, arg := range args {
		name, hosts, _ := strings.Cut(arg, "=")
		region, id, ok := strings.Cut(name, "/")
		if !ok || !transport.ValidName(region) || !transport.ValidName(id) {
			return nil, fmt.Errorf("%q is not REGION/NODE or REGION/NODE=HOST", arg)
		}
		if slices.ContainsFunc(nodes, func(n node) bool { return n.ID == id }) {
			return nil, fmt.Errorf("node %s is named twice", id)
		}
		nodes = append(nodes, node{ID: id, Region: region, Hosts: splitList(hosts)})
	}
	return nodes, nil
}

// checkOptions returns an error for options with which no certificate can be made.
func (m *certGenerator) checkOptions() error {
	if m.days < 1 || m.days > 3650 {
		return errors.New("--days must be from 1 to 3650")
	}
	for _, name := range append([]string{m.cluster}, m.clients...) {
		if !transport.ValidName(name) {
			return fmt.Errorf("%q is not a name: use letters, digits, '.', '_' and '-'", name)
		}
	}
	if slices.ContainsFunc(strings.Split(m.cluster, "."), func(label string) bool { return label == "" || len(label) > maxLabel }) {
		return fmt.Errorf("a certificate cannot have the cluster name %q: it must not begin or end with a dot, or have two together, and there may be %d characters between dots", m.cluster, maxLabel)
	}
	return nil
}

func (m *certGenerator) nodeDir(id string) string     { return filepath.Join(m.dir, "nodes", id) }
func (m *certGenerator) clientDir(name string) string { return filepath.Join(m.dir, "clients", name) }

func (m *certGenerator) identity(n node) transport.Identity {
	return transport.Identity{ClusterName: m.cluster, Region: n.Region, Node: n.ID}
}

// generate writes the files, after [certGenerator.prepare]. It returns when the certificates expire.
func (m *certGenerator) generate(nodes []node) (end time.Time, err error) {
	if err := os.MkdirAll(m.dir, 0o700); err != nil {
		return end, err
	}
	if m.nodes, err = m.signer("cluster-ca", "phonond cluster "+m.cluster); err != nil {
		return end, err
	}
	if m.servers, err = m.signer("clients-ca", "phonond clients of "+m.cluster); err != nil {
		return end, err
	}
	for name, secret := range map[string]func() string{"gossip.keys": gossipKey, "password": rand.Text} {
		if err := writeSecretOnce(filepath.Join(m.dir, name), secret); err != nil {
			return end, err
		}
	}
	valid := pki.For(time.Duration(m.days) * day)
	for _, n := range nodes {
		dir := m.nodeDir(n.ID)
		if err := m.copyShared(dir, "cluster-ca.crt", "clients-ca.crt", "gossip.keys", "password"); err != nil {
			return end, err
		}
		if err := m.nodes.Node(filepath.Join(dir, "node"), m.identity(n), valid); err != nil {
			return end, err
		}
		if err := m.servers.Server(filepath.Join(dir, "resp"), slices.Concat(n.Hosts, localHosts), valid); err != nil {
			return end, err
		}
	}
	for _, name := range m.clients {
		dir := m.clientDir(name)
		if err := m.copyShared(dir, "clients-ca.crt", "password"); err != nil {
			return end, err
		}
		if err := m.servers.Client(filepath.Join(dir, "client"), name, valid); err != nil {
			return end, err
		}
	}
	return valid.To, nil
}

func (m *certGenerator) signer(file, name string) (*pki.Authority, error) {
	a, _, err := pki.Open(filepath.Join(m.dir, file), name, pki.For(caValidity))
	return a, err
}

func gossipKey() string {
	key := make([]byte, 32)
	rand.Read(key)
	return base64.StdEncoding.EncodeToString(key)
}

// writeSecretOnce writes a secret to a file, unless the file exists.
func writeSecretOnce(path string, secret func() string) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(f, secret())
	return errors.Join(err, f.Close())
}

// copyShared makes a directory and copies files of the cluster to it.
func (m *certGenerator) copyShared(dir string, files ...string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	for _, name := range files {
		if err := copyFile(filepath.Join(dir, name), filepath.Join(m.dir, name)); err != nil {
			return err
		}
	}
	return nil
}
