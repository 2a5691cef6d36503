package provision

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"phonond/cluster/identity"
	"phonond/cluster/shared/atomicfile"
	"phonond/cluster/shared/pki"
	"phonond/cmd/internal/cmdline"
)

const certHelp = `Generate the CAs, certificates, gossip key and password of a cluster. "phonond
init" does the same, and also writes the configuration files.

HOST is a name or address that clients use to reach the node, and defaults to
the node's name. Each node gets a directory: copy its files to /etc/phonond on
that node.

Keep the output directory. A rerun keeps the CAs, gossip key and password, and
issues new certificates for the listed nodes: use it to add nodes and to renew
certificates. A renewed certificate keeps its cluster name and hosts.`

const certExamples = `  # Issue certificates for three nodes
  $ phonond cert --cluster prod east/a=10.0.0.1 east/b=10.0.0.2 west/c=10.1.0.1

  # Renew one node's certificates
  $ phonond cert east/a`

const (
	day        = 24 * time.Hour
	caValidity = 10 * 365 * day

	defaultCluster = "phonond"
	defaultClient  = "client"
	defaultDays    = 365

	renewCAUsage = "extend the CAs to ten years from now, keeping their keys"
	forceUsage   = "replace certificates issued for another cluster or region, and drop hosts that are not listed"
)

// localHosts are added to every RESP certificate, so that phononctl works on the node itself.
var localHosts = []string{"localhost", "127.0.0.1", "::1"}

// maxLabel is the maximum length of a DNS label. It applies to the cluster name, which is the host part of the
// URI in node certificates.
const maxLabel = 63

// installDir is where a node's files are installed.
const installDir = "/etc/phonond"

// sharedFiles are generated once per cluster. Each key precedes its certificate, whose presence marks the pair
// as complete.
var sharedFiles = []string{
	"cluster-ca.key", "cluster-ca.crt",
	"clients-ca.key", "clients-ca.crt",
	"gossip.keys", "password",
}

// certGenerator generates the certificates and secrets of a cluster.
type certGenerator struct {
	dir, cluster string
	days         int
	clients      []string
	force        bool // replace certificates that conflict with the arguments
	renewCA      bool
	replace      []string // secrets to distribute even if they may be older than their copies
	extra        string   // a directory of further files for all nodes, or ""

	history        history // of the originals
	warnings       []string
	nodes, servers *pki.Authority // the CAs for the cluster port and the RESP port
}

// node is a node with its host names and addresses.
type node struct {
	ID     string   `json:"id"`
	Region string   `json:"region"`
	Hosts  []string `json:"hosts"`          // host names and addresses; other nodes dial the first
	Port   int      `json:"port,omitempty"` // RESP port; 0 for the default
	// The addresses announced to clients, as HOST or HOST:PORT, if they differ from the node's own.
	ClientAddress   string `json:"client_address,omitempty"`
	SentinelAddress string `json:"sentinel_address,omitempty"`
}

// CertCommand returns "phonond cert".
func CertCommand() *cobra.Command {
	var m certGenerator
	c := &cobra.Command{
		Use:     "cert [flags] REGION/NODE[=HOST[,HOST...]] ...",
		Short:   "Generate only the certificates, keys and password",
		Long:    certHelp,
		Example: certExamples,
	}
	flags := c.Flags()
	flags.StringVar(&m.dir, "dir", "phonond-certs", "`DIRECTORY` for the files")
	flags.StringVar(&m.cluster, "cluster", "",
		"cluster `NAME`, as in cluster.name (default: taken from existing certificates, or phonond)")
	flags.IntVar(&m.days, "days", defaultDays, "certificate validity, as a `NUMBER` of days")
	flags.BoolVar(&m.force, "force", false, forceUsage)
	flags.BoolVar(&m.renewCA, "renew-ca", false, renewCAUsage)
	replaceFlag(flags, &m.replace)
	clients := flags.String("clients", defaultClient, "`NAMES` of clients that get a certificate, such as billing,reports")

	c.RunE = func(c *cobra.Command, args []string) error {
		stdout, stderr := c.OutOrStdout(), c.ErrOrStderr()
		m.clients = splitList(*clients)
		nodes, err := parseCertNodes(args)
		if err != nil {
			return cmdline.UsageError{Err: err}
		}
		if err := m.prepare(nodes, stdout); err != nil {
			return err
		}
		end, err := m.generate(nodes)
		if err != nil {
			return err
		}

		warn(stderr, m.warnings)
		for _, n := range nodes {
			fmt.Fprintf(stdout, "%s: copy its files to %s of node %s\n", m.nodeDir(n.ID), installDir, n.ID)
		}
		for _, name := range m.clients {
			fmt.Fprintf(stdout, "%s: for a client\n", m.clientDir(name))
		}
		fmt.Fprintf(stdout, "The certificates expire on %s. Keep %s safe: it contains the CA keys.\n",
			end.Format(time.DateOnly), m.dir)
		return nil
	}
	return c
}

// parseCertNodes parses arguments of the form REGION/NODE=HOST,HOST.
func parseCertNodes(args []string) (nodes []node, err error) {
	if len(args) == 0 {
		return nil, errors.New("no nodes given: want REGION/NODE=HOST")
	}
	for _, arg := range args {
		name, hosts, _ := strings.Cut(arg, "=")
		region, id, ok := strings.Cut(name, "/")
		if !ok || !pki.ValidName(region) || !pki.ValidName(id) {
			return nil, fmt.Errorf("%q is not REGION/NODE or REGION/NODE=HOST", arg)
		}
		if slices.ContainsFunc(nodes, func(n node) bool { return n.ID == id }) {
			return nil, fmt.Errorf("node %s is named twice", id)
		}
		nodes = append(nodes, node{ID: id, Region: region, Hosts: splitList(hosts)})
	}
	return nodes, nil
}

// checkOptions returns an error if the options cannot yield valid certificates.
func (m *certGenerator) checkOptions() error {
	if m.days < 1 || m.days > 3650 {
		return errors.New("--days must be from 1 to 3650")
	}
	for _, name := range append([]string{m.cluster}, m.clients...) {
		if !pki.ValidName(name) {
			return fmt.Errorf("%q is not a name: use letters, digits, '.', '_' and '-'", name)
		}
	}
	invalidLabel := func(label string) bool { return label == "" || len(label) > maxLabel }
	if slices.ContainsFunc(strings.Split(m.cluster, "."), invalidLabel) {
		return fmt.Errorf("invalid cluster name %q for a certificate: it must not start or end with a dot or contain \"..\", and each label may have at most %d characters",
			m.cluster, maxLabel)
	}
	return nil
}

func (m *certGenerator) nodeDir(id string) string     { return filepath.Join(m.dir, "nodes", id) }
func (m *certGenerator) clientDir(name string) string { return filepath.Join(m.dir, "clients", name) }

func (m *certGenerator) identity(n node) identity.Node {
	return identity.Node{ClusterName: m.cluster, Region: n.Region, Node: n.ID}
}

// generate writes the files and returns the certificates' expiry time. Call [certGenerator.prepare] first.
func (m *certGenerator) generate(nodes []node) (end time.Time, err error) {
	if err := atomicfile.MkdirAll(m.dir, 0o700); err != nil {
		return end, err
	}

	valid := pki.For(time.Duration(m.days) * day)
	m.nodes, err = m.signer("cluster-ca", "phonond cluster "+m.cluster, valid)
	if err != nil {
		return end, err
	}
	m.servers, err = m.signer("clients-ca", "phonond clients of "+m.cluster, valid)
	if err != nil {
		return end, err
	}

	for name, secret := range map[string]func() string{"gossip.keys": gossipKey, "password": rand.Text} {
		if err := writeSecretOnce(filepath.Join(m.dir, name), secret); err != nil {
			return end, err
		}
	}
	if err := m.distribute(nodes); err != nil {
		return end, err
	}

	for _, n := range nodes {
		dir := m.nodeDir(n.ID)
		if err := m.nodes.Node(filepath.Join(dir, "node"), m.identity(n), valid); err != nil {
			return end, err
		}
		if err := m.servers.Server(filepath.Join(dir, "resp"), slices.Concat(n.Hosts, localHosts), valid); err != nil {
			return end, err
		}
	}
	for _, name := range m.clients {
		if err := m.servers.Client(filepath.Join(m.clientDir(name), "client"), name, valid); err != nil {
			return end, err
		}
	}
	return slices.MinFunc([]time.Time{valid.To, m.nodes.End(), m.servers.End()}, time.Time.Compare), nil
}

// signer opens a CA, and warns if it cuts the wanted validity short.
func (m *certGenerator) signer(file, name string, wanted pki.Validity) (*pki.Authority, error) {
	path := filepath.Join(m.dir, file)
	valid := pki.For(caValidity)
	if m.renewCA && exists(path+".crt") {
		if err := pki.Renew(path, valid.To); err != nil {
			return nil, err
		}
	}
	a, _, err := pki.Open(path, name, valid)
	if err == nil && wanted.To.Sub(a.End()) > day {
		m.warnings = append(m.warnings, fmt.Sprintf(
			"%s.crt expires on %s, and its certificates with it: renew it with --renew-ca",
			path, a.End().Format(time.DateOnly)))
	}
	return a, err
}

func gossipKey() string {
	key := make([]byte, 32)
	rand.Read(key)
	return base64.StdEncoding.EncodeToString(key)
}

// writeSecretOnce writes a new secret to path, unless the file exists.
func writeSecretOnce(path string, secret func() string) error {
	if exists(path) {
		return nil
	}
	return atomicfile.Replace(path, []byte(secret()+"\n"))
}
