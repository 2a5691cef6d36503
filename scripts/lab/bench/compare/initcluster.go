//go:build linux

package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"phonond/scripts/harness/proctest"
)

// credentials are the certificates and the password that "phonond init" has written. redis-server and etcd use
// the same certificates.
type credentials struct {
	dir      string
	password string
	tls      *tls.Config // for clients
}

func (c credentials) nodeDir(id string) string { return filepath.Join(c.dir, "nodes", id) }
func (c credentials) ca() string               { return filepath.Join(c.dir, "clients-ca.crt") }

func (c credentials) server() (cert, key string) {
	base := filepath.Join(c.nodeDir(region+"-1"), "resp")
	return base + ".crt", base + ".key"
}

func (c credentials) client() (cert, key string) {
	base := filepath.Join(c.dir, "clients", "client", "client")
	return base + ".crt", base + ".key"
}

func readCredentials(dir string) (*credentials, error) {
	c := &credentials{dir: dir}
	password, err1 := os.ReadFile(filepath.Join(dir, "password"))
	ca, err2 := os.ReadFile(c.ca())
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	c.password = strings.TrimSpace(string(password))
	// Most clients use OpenSSL, which fills its records from the start of a connection.
	c.tls = &tls.Config{RootCAs: roots, ServerName: "127.0.0.1", DynamicRecordSizingDisabled: true}
	return c, errors.Join(err1, err2)
}

// hostSuffix makes a host name of a node's id. init accepts no loopback addresses, and does not resolve names.
const hostSuffix = ".invalid"

// newInitCluster is like [proctest.New] for one region, but the nodes get the files that "phonond init" writes.
func newInitCluster(ctx context.Context, o proctest.Options) (*proctest.Cluster, *credentials, error) {
	var hosts []string
	for i := range o.Regions[0].Nodes {
		hosts = append(hosts, fmt.Sprint(region, "-", i+1, hostSuffix))
	}
	dir := filepath.Join(o.Dir, "init")
	if err := proctest.Run(exec.CommandContext(ctx, o.Program, "init", "--dir", dir, region+"="+strings.Join(hosts, ","))); err != nil {
		return nil, nil, err
	}
	secrets, err := readCredentials(dir)
	if err != nil {
		return nil, nil, err
	}
	o.Password, o.TLS = secrets.password, secrets.tls
	c, err := proctest.New(o)
	if err != nil {
		return nil, nil, err
	}
	for _, n := range c.Nodes() {
		text, err1 := os.ReadFile(filepath.Join(secrets.nodeDir(n.ID), "phonond.yaml"))
		sentinel, err2 := proctest.FreeAddr()
		if err := errors.Join(err1, err2); err != nil {
			return nil, nil, err
		}
		config, err := localize(string(text), n, c.Nodes(), secrets.nodeDir(n.ID), sentinel)
		if err != nil {
			return nil, nil, err
		}
		if err := os.WriteFile(n.ConfigFile(), []byte(config+o.Config), 0o600); err != nil {
			return nil, nil, err
		}
	}
	return c, secrets, nil
}

// localize changes the paths and addresses in a node's configuration, and nothing else, so that all nodes can
// run on this machine's loopback. files is the directory that "phonond install" would copy.
func localize(config string, n *proctest.Node, all []*proctest.Node, files, sentinel string) (string, error) {
	pairs := []string{
		"/etc/phonond", files, "/var/lib/phonond", n.DataDir,
		"0.0.0.0:6379", n.RESP, "0.0.0.0:7379", n.Cluster, "0.0.0.0:7946", n.Gossip, "0.0.0.0:8379", n.HTTP, "0.0.0.0:26379", sentinel,
	}
	for _, peer := range all {
		pairs = append(pairs, peer.ID+hostSuffix, peer.Cluster)
	}
	config = strings.NewReplacer(pairs...).Replace(config)
	for line := range strings.Lines(config) {
		if strings.Contains(line, "0.0.0.0") || strings.Contains(line, hostSuffix) {
			return "", fmt.Errorf("phonond init wrote an address that the benchmark cannot move to loopback: %s", strings.TrimSpace(line))
		}
	}
	return config, nil
}
