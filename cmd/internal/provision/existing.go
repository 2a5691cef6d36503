package provision

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"phonond/cluster/identity"
	"phonond/cluster/shared/input"
	"phonond/cluster/shared/pki"
	"phonond/cmd/internal/cmdline"
)

// prepare checks the request against the certificates already in the directory, so that none is replaced by one
// that its node or clients would reject. It fills in the cluster name, the nodes' hosts and the history, and
// writes nothing.
func (m *certGenerator) prepare(nodes []node, notes io.Writer) error {
	issued, err := m.issued()
	if err != nil {
		return err
	}

	var clusters []string
	for _, id := range issued {
		clusters = append(clusters, id.ClusterName)
	}
	slices.Sort(clusters)
	clusters = slices.Compact(clusters)
	switch {
	case m.cluster != "":
	case len(clusters) == 0:
		m.cluster = defaultCluster
	case len(clusters) == 1:
		m.cluster = clusters[0]
	default:
		return fmt.Errorf("%s has certificates of the clusters %s: name one with --cluster",
			m.dir, strings.Join(clusters, " and "))
	}
	if err := m.checkOptions(); err != nil {
		return cmdline.UsageError{Err: err}
	}

	if len(issued) > 0 && !m.force {
		if !slices.Contains(clusters, m.cluster) {
			return fmt.Errorf(
				"%s has certificates of the cluster %s, not %s: choose another --dir, or replace them with --force",
				m.dir, clusters[0], m.cluster)
		}
		for _, name := range sharedFiles {
			if path := filepath.Join(m.dir, name); !exists(path) {
				return fmt.Errorf(
					"%s is missing, and the nodes would reject a new one: restore it, or regenerate it with --force",
					path)
			}
		}
	}

	for i := range nodes {
		n := &nodes[i]
		if old, ok := issued[n.ID]; ok && old != m.identity(*n) && !m.force {
			return fmt.Errorf(
				"node %s has a certificate for %s, not %s: correct the command, or replace it with --force",
				n.ID, old.URI(), m.identity(*n).URI())
		}
		if err := m.keepHosts(n, notes); err != nil {
			return err
		}
	}
	return m.loadHistory()
}

// issued returns the identities in the directory's node certificates, by node id.
func (m *certGenerator) issued() (map[string]identity.Node, error) {
	entries, err := os.ReadDir(filepath.Join(m.dir, "nodes"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	all := map[string]identity.Node{}
	for _, e := range entries {
		if !e.IsDir() {
			continue
		}
		cert, err := readCertificate(filepath.Join(m.nodeDir(e.Name()), "node.crt"))
		if err != nil {
			return nil, err
		}
		if cert == nil {
			continue
		}
		if id, err := pki.IdentityFromCert(cert); err == nil { // a certificate without an identity is unusable anyway
			all[e.Name()] = id
		}
	}
	return all, nil
}

// keepHosts adds the hosts in a node's current certificate to n.Hosts, because clients may still use them.
func (m *certGenerator) keepHosts(n *node, notes io.Writer) error {
	cert, err := readCertificate(filepath.Join(m.nodeDir(n.ID), "resp.crt"))
	if err != nil {
		return err
	}
	if cert != nil && (!m.force || len(n.Hosts) == 0) {
		kept := slices.Clone(cert.DNSNames)
		for _, ip := range cert.IPAddresses {
			kept = append(kept, ip.String())
		}
		named := slices.Concat(n.Hosts, localHosts)
		kept = slices.DeleteFunc(kept, func(old string) bool {
			return slices.ContainsFunc(named, func(h string) bool { return canonicalHost(h) == canonicalHost(old) })
		})
		if len(kept) > 0 && len(n.Hosts) > 0 {
			fmt.Fprintf(notes,
				"The certificate of node %s keeps the hosts %s; --force drops those that are not listed.\n",
				n.ID, strings.Join(kept, ", "))
		}
		n.Hosts = slices.Concat(n.Hosts, kept)
	}
	if len(n.Hosts) == 0 {
		n.Hosts = []string{n.ID}
	}
	return nil
}

// canonicalHost returns the canonical form of a host name or IP address.
func canonicalHost(host string) string {
	if ip := net.ParseIP(host); ip != nil {
		return ip.String()
	}
	return strings.ToLower(strings.TrimSuffix(host, "."))
}

// readCertificate returns the first certificate in a file, or nil if the file is missing or corrupt and thus
// safe to replace.
func readCertificate(path string) (*x509.Certificate, error) {
	list, err := readCertificates(path)
	if len(list) == 0 {
		return nil, err
	}
	return list[0], nil
}

func readCertificates(path string) ([]*x509.Certificate, error) {
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return pki.ParseCertificates(input.Text(text)), nil
}
