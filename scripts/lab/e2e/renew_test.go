package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"phonond/cluster/transport"
	"phonond/cluster/transport/pki"
	"phonond/scripts/harness/proctest"
)

// TestNewAuthorityWithoutRestart replaces the authority of the nodes' certificates while clients are at work: first the nodes trust
// both, then they get new certificates, and at last they trust only the new one. A node that is then started with new files alone
// proves that the others, which were never restarted, use them.
func TestNewAuthorityWithoutRestart(t *testing.T) {
	t.Parallel()
	dir, valid := t.TempDir(), pki.For(patience)
	file := func(name string) string { return filepath.Join(dir, name) }
	open := func(name string) (*pki.Authority, []byte) {
		a, made, err := pki.Open(file(name), name, valid)
		must(t, err)
		if !made {
			t.Fatalf("%s exists", name)
		}
		text, err := os.ReadFile(file(name + ".crt"))
		must(t, err)
		return a, text
	}
	old, oldText := open("old")
	next, nextText := open("new")
	// put replaces a file as a whole, which a node must not find half written.
	put := func(name string, text []byte) {
		must(t, os.WriteFile(file(name+".part"), text, 0o600))
		must(t, os.Rename(file(name+".part"), file(name)))
	}
	certify := func(a *pki.Authority, id, region string) {
		must(t, a.Node(file(id), transport.Identity{ClusterName: "proctest", Region: region, Node: id}, valid))
	}
	put("ca.crt", oldText)
	c := startCluster(t, proctest.Options{
		Program: program, Dir: dir, Regions: []proctest.Region{{Name: "east", Nodes: 3}},
		Host: func(id, region string) (proctest.Host, error) {
			certify(old, id, region)
			return proctest.Host{Flags: []string{"--cluster-tls-cert=" + file(id+".crt"), "--cluster-tls-key=" + file(id+".key"), "--cluster-tls-ca=" + file("ca.crt")}}, nil
		},
	})
	nodes := c.Nodes()

	renewed := func() {
		t.Helper()
		for _, n := range nodes {
			times := func() int { return strings.Count(n.Log(), "certificates and secrets were read again") }
			before := times()
			must(t, n.Signal(syscall.SIGHUP))
			until(t, n.ID+" to read its files again", func() error {
				if times() == before {
					return errors.New("it has not")
				}
				return nil
			})
		}
	}
	put("ca.crt", slices.Concat(oldText, nextText))
	renewed()
	for _, n := range nodes {
		certify(next, n.ID, n.Region)
	}
	renewed()
	put("ca.crt", nextText)
	renewed()
	last := nodes[2]
	must(t, c.Kill(last))
	must(t, last.Start())
	must(t, last.Ready(within(t, patience)))
	do(t, dial(t, last.RESP), "SET", "k", "v")
	settled(t, c)
}
