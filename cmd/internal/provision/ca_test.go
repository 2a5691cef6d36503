package provision

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"phonond/cluster/shared/pki"
	"phonond/scripts/harness/testtune"
	"phonond/scripts/harness/virtualtime"
)

// interoperate checks that two sets of a node's files accept each other's certificates.
func interoperate(t *testing.T, a, b map[string]string) {
	t.Helper()
	for _, pair := range []string{"node", "resp"} {
		for _, files := range [][2]map[string]string{{a, b}, {b, a}} {
			roots := x509.NewCertPool()
			roots.AppendCertsFromPEM([]byte(files[0][keyPairs[pair]]))
			leaf := pki.ParseCertificates([]byte(files[1][pair+".crt"]))[0]
			if _, err := leaf.Verify(x509.VerifyOptions{Roots: roots}); err != nil {
				t.Errorf("%s.crt: %v", pair, err)
			}
		}
	}
}

func TestInitRenewsCAsBeforeAndAfterTheyExpire(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := newSite(t)
		time.Sleep(caValidity - 100*day)
		end := time.Now().Add(100 * day).UTC().Format(time.DateOnly)
		if out := s.renew(""); !strings.Contains(out, "certificates expire on "+end) || !strings.Contains(out, "--renew-ca") {
			t.Errorf("near the end of the CAs: %s", out)
		}
		s.downgrade()
		before := tree(t, s.in.to)
		if out := s.renew("--renew-ca"); strings.Contains(out, end) || strings.Contains(out, "kept") {
			t.Errorf("after the renewal: %s", out)
		}
		interoperate(t, before, tree(t, s.in.to))

		time.Sleep(caValidity + day)
		if code, out := runInit(s.dir, ""); code != 1 || !strings.Contains(out, "--renew-ca") {
			t.Errorf("with expired CAs: exit code %d, %s", code, out)
		}
		s.renew("--renew-ca")
		interoperate(t, tree(t, filepath.Join(s.dir, "nodes/a")), tree(t, s.in.to))
	})
}

// These are the steps of docs/operate/security.md.
func TestCAKeysCanBeReplacedWithoutDowntime(t *testing.T) {
	s := newSite(t)
	old, next := tree(t, s.dir), mustInit(t, testtune.MemoryDir(t), fourNodes)
	outdated, late := s.copyOf(s.dir), ""
	for _, bundle := range [][2]map[string]string{{old, next}, {next, old}, {next}} {
		for _, ca := range []string{"cluster-ca", "clients-ca"} {
			s.edit(ca+".crt", bundle[0][ca+".crt"]+bundle[1][ca+".crt"])
			s.edit(ca+".key", bundle[0][ca+".key"])
		}
		before := tree(t, s.in.to)
		s.renew("")
		interoperate(t, before, tree(t, s.in.to))
		if late == "" {
			late = s.copyOf(s.in.to)
		}
	}
	s.in.to = late // this node has missed the second step
	s.renew("")

	s.dir, s.in.force = outdated, true
	if _, err := s.install(); err == nil {
		t.Error("a certificate of the retired CA was installed")
	}
	s.want("cluster-ca.crt", next["cluster-ca.crt"])
}

func TestCAFilesMayStartWithByteOrderMark(t *testing.T) {
	s := newSite(t)
	old, next := tree(t, s.dir), mustInit(t, testtune.MemoryDir(t), "east=a")
	s.edit("cluster-ca.crt", "\ufeff"+old["cluster-ca.crt"]+next["cluster-ca.crt"])
	s.edit("cluster-ca.key", "\ufeff"+old["cluster-ca.key"])
	s.renew("")
	s.renew("--renew-ca")
	if got := tree(t, s.in.to)["cluster-ca.crt"]; !strings.HasSuffix(got, next["cluster-ca.crt"]) {
		t.Errorf("the second CA is lost: %s", got)
	}
}

func TestInstallRenewsOperatorsOwnCertificate(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s, other := newSite(t), testtune.MemoryDir(t)
		first := mustInit(t, other, "east=a.example.com")
		time.Sleep(day)
		second := mustInit(t, other, "")
		for _, step := range []struct{ offered, want map[string]string }{{first, first}, {second, second}, {first, second}} {
			for _, name := range []string{"nodes/a/resp.crt", "nodes/a/resp.key"} {
				s.edit(name, step.offered[name])
			}
			_, err := s.install()
			s.must(err)
			s.want("resp.key", step.want["nodes/a/resp.key"])
		}
	})
}

func TestCertificateOfIntermediateIsFromSameCluster(t *testing.T) {
	s := newSite(t)
	ca := filepath.Join(s.dir, "cluster-ca")
	root, err := tls.LoadX509KeyPair(ca+".crt", ca+".key")
	s.must(err)
	template := *root.Leaf
	template.RawSubject, template.Subject.CommonName = nil, "intermediate"
	der, err := x509.CreateCertificate(rand.Reader, &template, root.Leaf, root.Leaf.PublicKey, root.PrivateKey)
	s.must(err)
	intermediate := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	issuer := s.copyOf(s.dir)
	write(t, filepath.Join(issuer, "cluster-ca.crt"), intermediate)
	issued := mustInit(t, issuer, "")
	for name, text := range map[string]string{
		"node.crt": issued["nodes/a/node.crt"] + intermediate,
		"node.key": issued["nodes/a/node.key"],
	} {
		s.edit("nodes/a/"+name, text)
		s.editOnNode(name, text)
	}
	s.downgrade()
	s.editOnNode("password", "new\n")
	for _, s.in.force = range []bool{true, false} {
		_, err := s.install()
		s.must(err)
		s.want("password", "new\n")
	}
}
