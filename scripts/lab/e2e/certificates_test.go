package e2e

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/cluster/identity"
	"phonond/cluster/shared/pki"
	"phonond/scripts/harness/proctest"
)

// tlsCluster is a cluster with TLS on all ports, to test certificate renewal. Clients reconnect for each command.
type tlsCluster struct {
	*testing.T
	*proctest.Cluster
	dir      string
	ca       *pki.Authority
	roots    *x509.CertPool
	login    sync.RWMutex // held for reading while a client logs in with the password
	password string       // current password of the user "app"
	commands atomic.Int64
}

// certify issues a node's certificates, replacing any old ones.
func (r *tlsCluster) certify(id, region string, v pki.Validity) error {
	path := filepath.Join(r.dir, id)
	return errors.Join(
		r.ca.Node(path+"-node", identity.Node{ClusterName: "proctest", Region: region, Node: id}, v),
		r.ca.Server(path+"-resp", []string{"127.0.0.1"}, v),
	)
}

// work increments a counter through each node in turn, until ctx is done.
func (r *tlsCluster) work(ctx context.Context) error {
	for i := 0; ctx.Err() == nil; i++ {
		node := r.Nodes()[i%len(r.Nodes())]
		r.login.RLock()
		c := redis.NewClient(&redis.Options{
			Addr:       node.RESP,
			Username:   "app",
			Password:   r.password,
			MaxRetries: -1,
			TLSConfig:  &tls.Config{RootCAs: r.roots},
		})
		err := c.Incr(context.Background(), "count").Err()
		r.login.RUnlock()
		c.Close()
		if err != nil {
			return fmt.Errorf("node %s: %w", node.ID, err)
		}
		r.commands.Add(1)
	}
	return nil
}

// page fetches a path from a node's HTTPS port.
func (r *tlsCluster) page(node *proctest.Node, path string) (string, error) {
	c := http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: r.roots}, DisableKeepAlives: true}}
	reply, err := c.Get("https://" + node.HTTP + path)
	if err != nil {
		return "", err
	}
	defer reply.Body.Close()
	b, err := io.ReadAll(reply.Body)
	return string(b), err
}

// TestExpiringCertificatesAndPasswordsRotateUnderLoad checks that the cluster warns of certificates that are
// about to expire, and that they and a password can be replaced without any client failing.
func TestExpiringCertificatesAndPasswordsRotateUnderLoad(t *testing.T) {
	r := &tlsCluster{T: t, dir: t.TempDir(), roots: x509.NewCertPool()}
	var err error
	r.ca, _, err = pki.Open(filepath.Join(r.dir, "ca"), "renewal", pki.For(time.Hour))
	must(t, err)
	pem, err := os.ReadFile(filepath.Join(r.dir, "ca.crt"))
	must(t, err)
	r.roots.AppendCertsFromPEM(pem)
	end := time.Now().Add(25 * time.Second)
	short := pki.Validity{From: end.Add(-2 * time.Minute), To: end} // the certificates are already in the last quarter of their validity
	users := filepath.Join(r.dir, "users")
	must(t, os.WriteFile(users, []byte("user default on nopass ~* &* +@all\nuser app on >first ~count +@all\n"), 0o600))
	r.Cluster = startCluster(t, proctest.Options{
		Program: program, Dir: t.TempDir(), Regions: twoByTwo, Flags: []string{"--resp-users-file", users},
		Host: func(id, region string) (h proctest.Host, err error) {
			path := filepath.Join(r.dir, id)
			h.Flags = []string{
				"--cluster-tls-cert=" + path + "-node.crt", "--cluster-tls-key=" + path + "-node.key",
				"--cluster-tls-ca=" + filepath.Join(r.dir, "ca.crt"),
				"--resp-tls-cert=" + path + "-resp.crt", "--resp-tls-key=" + path + "-resp.key",
			}
			return h, r.certify(id, region, short)
		},
	})
	r.password = "first"
	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	for range 4 {
		clients.Go(func() {
			if err := r.work(ctx); err != nil {
				t.Errorf("a client failed: %v", err)
			}
		})
	}
	defer clients.Wait()
	defer stop()

	admin := redis.NewClient(&redis.Options{Addr: r.Nodes()[0].RESP, TLSConfig: &tls.Config{RootCAs: r.roots}})
	defer admin.Close()
	for _, node := range r.Nodes() {
		until(t, "expiry warnings", func() error {
			console, err := r.page(node, "/")
			if err != nil {
				return err
			}
			metrics, err := r.page(node, "/metrics")
			if err != nil {
				return err
			}
			for place, text := range map[string]string{"the log": node.Log(), "the console": console} {
				if !strings.Contains(text, "certificate") || !strings.Contains(text, "expires in 0 hours") {
					return fmt.Errorf("%s does not warn that the certificates expire", place)
				}
			}
			want := fmt.Sprintf("phonond_certificate_end_timestamp_seconds{use=\"nodes\"} %v\n", float64(end.Unix()))
			if !strings.Contains(metrics, want) {
				return fmt.Errorf("the metrics do not have %q", want)
			}
			return nil
		})
	}
	status, err := admin.Do(ctx, "PHONON.STATUS").Result()
	must(t, err)
	if !strings.Contains(fmt.Sprint(status), "expires in 0 hours") {
		t.Errorf("PHONON.STATUS: %v", status)
	}

	for _, node := range r.Nodes() {
		must(t, r.certify(node.ID, node.Region, pki.For(time.Hour)))
	}
	// Rotate the password, with a period in which both are valid.
	must(t, admin.Do(ctx, "ACL", "SETUSER", "app", ">second").Err())
	r.login.Lock() // no client uses the old password after this
	r.password = "second"
	r.login.Unlock()
	before := r.commands.Load()
	until(t, "the clients to use the new password", func() error {
		if r.commands.Load() < before+100 {
			return errors.New("fewer than 100 new logins")
		}
		return nil
	})
	must(t, admin.Do(ctx, "ACL", "SETUSER", "app", "<first").Err())

	until(t, "the old certificates to expire", func() error {
		if left := time.Until(end); left > -time.Second {
			return fmt.Errorf("still valid for %v", left)
		}
		return nil
	})
	stop()
	clients.Wait()
	for _, node := range r.Nodes() { // restarts force new TLS handshakes between the nodes
		must(t, node.Kill())
		must(t, node.StartAndWait(within(t, timeout)))
	}
	must(t, admin.Get(t.Context(), "count").Err())
	t.Logf("%d logins", r.commands.Load())
}

// TestCARotationWithoutRestart rotates the CA of the nodes' certificates: the nodes trust both CAs, get new
// certificates, and then trust only the new CA. Restarting one node with only the new files proves that the
// others have reloaded theirs.
func TestCARotationWithoutRestart(t *testing.T) {
	t.Parallel()
	dir, valid := t.TempDir(), pki.For(timeout)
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
	// put replaces a file atomically, so that a node never reads it half-written.
	put := func(name string, text []byte) {
		must(t, os.WriteFile(file(name+".part"), text, 0o600))
		must(t, os.Rename(file(name+".part"), file(name)))
	}
	certify := func(a *pki.Authority, id, region string) {
		must(t, a.Node(file(id), identity.Node{ClusterName: "proctest", Region: region, Node: id}, valid))
	}
	put("ca.crt", oldText)
	c := startCluster(t, proctest.Options{
		Program: program, Dir: dir, Regions: []proctest.Region{{Name: "east", Nodes: 3}},
		Host: func(id, region string) (proctest.Host, error) {
			certify(old, id, region)
			return proctest.Host{Flags: []string{
				"--cluster-tls-cert=" + file(id+".crt"),
				"--cluster-tls-key=" + file(id+".key"),
				"--cluster-tls-ca=" + file("ca.crt"),
			}}, nil
		},
	})
	nodes := c.Nodes()

	renewed := func() {
		t.Helper()
		for _, n := range nodes {
			times := func() int { return strings.Count(n.Log(), "reloaded certificates and secrets") }
			before := times()
			must(t, n.Signal(syscall.SIGHUP))
			until(t, n.ID+" to read its files again", func() error {
				if times() == before {
					return errors.New("no reload in the log")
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
	must(t, last.StartAndWait(within(t, timeout)))
	do(t, dial(t, last.RESP), "SET", "k", "v")
	awaitConvergence(t, c)
}
