package provision

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"phonond/scripts/harness/testtune"
)

// site is the directory of init, and the machine of its node a.
type site struct {
	*testing.T
	dir string
	in  installer
}

func newSite(t *testing.T) *site {
	s := &site{t, testtune.MemoryDir(t), installer{to: testtune.MemoryDir(t), group: os.Getgid()}}
	s.edit("password", "old\n")
	s.edit("extra/keys/mirror", "old\n")
	s.renew("east=a.example.com")
	return s
}

func (s *site) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *site) edit(name, text string)       { write(s.T, filepath.Join(s.dir, name), text) }
func (s *site) editOnNode(name, text string) { write(s.T, filepath.Join(s.in.to, name), text) }

// copyOf copies a directory as scp does, without the modification times.
func (s *site) copyOf(dir string) string {
	to := s.TempDir()
	s.must(copyTree(to, dir))
	return to
}

func (s *site) install() (output string, err error) {
	var out strings.Builder
	err = s.in.copy(s.copyOf(filepath.Join(s.dir, "nodes/a")), &out, &out)
	return out.String(), err
}

// renew runs init and install, which must give the node a new certificate, and returns their output.
func (s *site) renew(args string) string {
	s.Helper()
	code, out := runInit(s.dir, args)
	more, err := s.install()
	if code != 0 || err != nil {
		s.Fatalf("init %s: exit code %d, %s; install: %v", args, code, out, err)
	}
	s.want("node.crt", tree(s.T, s.dir)["nodes/a/node.crt"])
	return out + more
}

func (s *site) want(name, text string) {
	s.Helper()
	if got := tree(s.T, s.in.to)[name]; got != text {
		s.Errorf("the installed %s is %q, want %q", name, got, text)
	}
}

// downgrade leaves the files that release 0.3.0 would have written.
func (s *site) downgrade() {
	for _, dir := range []string{s.dir, filepath.Join(s.dir, "nodes/a"), s.in.to} {
		s.must(os.RemoveAll(filepath.Join(dir, historyFile)))
	}
}

func TestRenewalKeepsRotatedSecrets(t *testing.T) {
	otherCA := mustInit(t, testtune.MemoryDir(t), "east=a")["cluster-ca.crt"]
	for _, release := range []string{"current", "0.3.0"} {
		for _, places := range []string{"node", "source", "node source", "node copy"} {
			t.Run(release+" "+places, func(t *testing.T) {
				s := newSite(t)
				if release == "0.3.0" {
					s.downgrade()
				}
				old := tree(t, s.dir)
				rotated := map[string]string{
					"password": "new\n", "gossip.keys": gossipKey(), "extra/keys/mirror": "new\n",
					"cluster-ca.crt": old["cluster-ca.crt"] + otherCA, "clients-ca.crt": old["clients-ca.crt"] + otherCA,
				}
				for source, text := range rotated {
					name := strings.TrimPrefix(source, "extra/")
					for place := range strings.FieldsSeq(places) {
						path := map[string]string{
							"node":   s.in.to + "/" + name,
							"source": s.dir + "/" + source,
							"copy":   s.dir + "/nodes/a/" + name,
						}[place]
						write(t, path, text)
						s.must(os.Chtimes(path, time.Time{}, time.Now().Add(time.Second))) // file times are coarse
					}
				}
				s.editOnNode("keys/own", "mine")
				for range 2 {
					if out := s.renew(""); strings.Contains(out, "warning: kept") == strings.Contains(places, "source") {
						t.Errorf("the output is %s", out)
					}
					for source, text := range rotated {
						s.want(strings.TrimPrefix(source, "extra/"), text)
					}
					s.want("keys/own", "mine")
				}
			})
		}
	}
}

func TestRenewalKeepsLinkToRotatedSecret(t *testing.T) {
	s, vault := newSite(t), filepath.Join(testtune.MemoryDir(t), "password")
	write(t, vault, "old\n")
	s.must(os.Remove(filepath.Join(s.in.to, "password")))
	s.must(os.Symlink(vault, filepath.Join(s.in.to, "password")))
	for _, text := range []string{"new\n", "newer\n"} {
		s.renew("")
		write(t, vault, text)
		s.want("password", text)
	}
}

func TestRenewalFromOutdatedDirectoryKeepsPassword(t *testing.T) {
	s := newSite(t)
	outdated := s.copyOf(s.dir)
	s.edit("password", "old\nnew\n")
	mustInit(t, s.dir, "") // the node misses this step
	s.edit("password", "new\n")
	s.renew("")
	s.want("password", "new\n")
	if got := tree(t, s.dir)["clients/client/password"]; got != "new\n" {
		t.Errorf("the client's password is %q", got)
	}
	s.dir, s.in.force = outdated, true
	s.renew("--force")
	s.want("password", "new\n")
}

func TestRotationCanBeUndoneOnlyOnPurpose(t *testing.T) {
	s := newSite(t)
	s.edit("password", "old\nleaked\n")
	s.renew("")
	s.editOnNode("password", "old\n")
	s.renew("")
	s.want("password", "old\n")

	s.editOnNode("password", "old\r\nleaked")
	s.edit("password", "old\n")
	before := tree(t, s.dir)
	if code, out := runInit(s.dir, ""); code != 1 || !strings.Contains(out, "--replace password") ||
		!maps.Equal(before, tree(t, s.dir)) {
		t.Errorf("init with an earlier password: exit code %d, %s", code, out)
	}
	s.renew("--replace password")
	s.want("password", "old\n")
}

func TestInstallRefusesSecretThatChangedOnBothSides(t *testing.T) {
	s := newSite(t)
	s.editOnNode("password", "theirs\n")
	s.edit("password", "ours\n")
	mustInit(t, s.dir, "")
	before := tree(t, s.in.to)
	if _, err := s.install(); err == nil || !strings.Contains(err.Error(), "--replace password") ||
		!maps.Equal(before, tree(t, s.in.to)) {
		t.Errorf("install: %v", err)
	}
	s.in.replace = []string{"password"}
	s.renew("")
	s.want("password", "ours\n")
}

// Without a history and the original file times, nothing tells which of two versions is newer.
func TestCopiedDirectoryOfOlderReleaseKeepsPassword(t *testing.T) {
	for _, rotated := range []string{"password", "nodes/a/password"} {
		s := newSite(t)
		s.downgrade()
		s.edit(rotated, "new\n")
		s.editOnNode("password", "new\n")
		copied := time.Now().Add(day)
		for name := range tree(t, s.dir) {
			s.must(os.Chtimes(filepath.Join(s.dir, name), copied, copied))
		}
		s.renew("")
		s.renew("")
		s.want("password", "new\n")
	}
}

func TestFileInOneNodeDirectoryCanBeRotated(t *testing.T) {
	s := newSite(t)
	for _, text := range []string{"first", "second", "third"} {
		s.edit("nodes/a/token", text)
		s.renew("")
		s.want("token", text)
	}
}

func TestExtraClientCertificateCanBeRotated(t *testing.T) {
	s := newSite(t)
	for range 2 {
		cert := mustInit(t, testtune.MemoryDir(t), "east=a")["clients/client/client.crt"]
		s.edit("extra/client.crt", cert)
		s.renew("")
		s.want("client.crt", cert)
	}
}

func TestInstallKeepsCertificateOfAnotherCAUnlessForced(t *testing.T) {
	s, other := newSite(t), testtune.MemoryDir(t)
	theirs := mustInit(t, other, "east=a.example.com")
	s.editOnNode("resp.crt", theirs["nodes/a/resp.crt"])
	s.editOnNode("resp.key", theirs["nodes/a/resp.key"])
	s.renew("")
	s.want("resp.key", theirs["nodes/a/resp.key"])

	s.dir, s.in.force = other, true
	s.renew("")
	for _, name := range append([]string{"resp.key"}, nodeSecrets...) {
		s.want(name, tree(t, other)["nodes/a/"+name])
	}
}

func TestCertKeepsRotatedCopyAndUpdatesTheOthers(t *testing.T) {
	dir := testtune.MemoryDir(t)
	cert := func(args ...string) map[string]string {
		var out strings.Builder
		if execute(CertCommand(), append(args, "--dir", dir), &out) != 0 {
			t.Fatal(out.String())
		}
		return tree(t, dir)
	}
	cert("east/a", "east/b")
	write(t, filepath.Join(dir, "nodes/a/password"), "new\n")
	if got := cert("east/a")["nodes/a/password"]; got != "new\n" {
		t.Errorf("the rotated password became %q", got)
	}
	write(t, filepath.Join(dir, "password"), "new\n")
	cert("east/a")
	if got := cert("east/b")["nodes/b/password"]; got != "new\n" {
		t.Errorf("the password of b is %q", got)
	}
}

func TestHistoryMatchesVersion1Format(t *testing.T) {
	s, h := &site{T: t, dir: testtune.MemoryDir(t)}, history{}
	for _, text := range []string{"old\n", "\ufeffold\r\n", "new"} {
		s.edit("password", text)
		s.must(h.observe("password", filepath.Join(s.dir, "password")))
	}
	s.must(h.write(s.dir))
	if got := tree(t, s.dir)[historyFile]; got != tree(t, "testdata")["secrets-v1.json"] {
		t.Errorf("%s is\n%s", historyFile, got)
	}
	for _, text := range []string{"", `{"version": 1}`, `{"version": 2, "files": {}}`} {
		s.edit(historyFile, text)
		if code, out := runInit(s.dir, "east=a"); code != 1 || !strings.Contains(out, "is damaged") {
			t.Errorf("%q: exit code %d, %s", text, code, out)
		}
	}
}

// Copying a directory of release 0.3.0 over a later one leaves the later history beside the earlier secrets.
func TestRetiredSecretInNodeDirectoryIsNotInstalled(t *testing.T) {
	for source, name := range map[string]string{"password": "password", "nodes/a/token": "token"} {
		s := newSite(t)
		for _, text := range []string{"old\n", "new\n"} {
			s.edit(source, text)
			s.renew("")
		}
		s.edit("nodes/a/"+name, "old\n")
		if out := s.renew(""); !strings.Contains(out, "--replace "+name) {
			t.Errorf("the output is %s", out)
		}
		s.want(name, "new\n")
		s.in.replace = []string{name}
		s.renew("")
		s.want(name, "old\n")
	}
}

func TestInitWarnsOfExtraFileThatItIgnores(t *testing.T) {
	s := newSite(t)
	s.edit("extra/password", "mine")
	s.edit("extra/resp.crt", "mine")
	if out := s.renew(""); strings.Count(out, "warning: ignored") != 2 {
		t.Errorf("the output is %s", out)
	}
}
