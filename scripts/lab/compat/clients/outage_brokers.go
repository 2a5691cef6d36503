package clients

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"phonond/scripts/harness/proctest"
)

// withClusterBroker calls use with a cluster of three nodes that has resp.close_on_outage set. Its outages kill all
// nodes but the one at the plain address.
func withClusterBroker(ctx context.Context, r *report, use func(*broker) error) error {
	o := proctest.Options{
		Regions: []proctest.Region{{Name: first, Nodes: 3}},
		Flags:   []string{"--resp-close-on-outage=true"},
	}
	return withTestbedOf(ctx, r, o, sentinelMode, false, func(t *testbed) error {
		survivor := t.Nodes()[0]
		others := t.Others(survivor)
		b := &broker{programs: r.programs, password: t.secrets.Password, addr: survivor.RESP}
		var servers []string
		for _, n := range t.Nodes() {
			_, port, _ := net.SplitHostPort(n.HTTP)
			servers = append(servers, n.RESP+" port "+port)
			b.sentinels = append(b.sentinels, t.sentinels[n.ID])
		}
		killUnder := func(leader *proctest.Node) func(context.Context) error {
			return func(ctx context.Context) error {
				if err := leader.TakeLeadership(ctx, first); err != nil {
					return err
				}
				if _, err := t.master(ctx); err != nil {
					return err
				}
				return t.Kill(others...)
			}
		}
		restart := func(ctx context.Context) error {
			if err := proctest.Parallel(len(others), func(i int) error {
				return others[i].StartAndWait(ctx)
			}); err != nil {
				return err
			}
			return proctest.Within(ctx, recoveryTimeout, func() error {
				_, err := t.stored("probe")
				return err
			})
		}
		b.outages = []brokerOutage{
			{
				name:  "a leader without a quorum",
				begin: killUnder(survivor),
				end:   restart,
			},
			{
				name:  "a follower without a quorum",
				begin: killUnder(others[0]),
				end:   restart,
			},
		}
		// The nodes have no certificates for clients, so their HTTP ports lack TLS. "make deploy" runs the text unchanged.
		return b.withProxy(ctx, r, servers, " check-ssl verify none", use)
	})
}

// withRedisBroker calls use with a redis-server and its Sentinel. Its outage stops the server.
func withRedisBroker(ctx context.Context, r *report, use func(*broker) error) error {
	b := &broker{programs: r.programs, password: rand.Text()}
	// Once a connection has been refused, Celery 5.2 stops consuming after its mingle step (celery/celery#8030).
	b.env = []string{"CELERY_FLAGS=--without-mingle"}
	flags := []string{"--requirepass", b.password, "--appendonly", "yes"}
	server, err := proctest.StartRedis(ctx, r.dir, flags...)
	if err != nil {
		return err
	}
	defer func() { server.Kill() }()
	addr, err := proctest.FreeAddr()
	if err != nil {
		return err
	}
	b.addr, b.sentinels = server.Addr, []string{addr}
	host, port, _ := net.SplitHostPort(addr)
	sentinel, err := startListener(ctx, r, addr, fmt.Sprintf("bind %s\nport %s\nsentinel monitor %s %s 1\nsentinel auth-pass %[3]s %[5]s\n",
		host, port, masterName, strings.Replace(server.Addr, ":", " ", 1), b.password), func(file string) *exec.Cmd {
		return exec.Command("redis-server", file, "--sentinel")
	})
	if err != nil {
		return err
	}
	defer sentinel.end()
	b.outages = []brokerOutage{{"Redis is off", func(context.Context) error { return server.Kill() }, func(ctx context.Context) error {
		return server.Start(ctx, flags...)
	}}}
	return b.withProxy(ctx, r, []string{server.Addr}, `option httpchk .*| port \d+ check-ssl verify none`, use)
}

// These match the manual's configuration of HAProxy, and each of its lists of nodes.
var (
	manualProxy = regexp.MustCompile("\nbackend phonond\n[^`]*")
	manualNodes = regexp.MustCompile(`(?m)(^ +server .*\.example\.com.*\n)+`)
)

// withProxy calls use while HAProxy runs with the manual's configuration, less what the pattern omit matches. All
// servers but the first are backups.
func (b *broker) withProxy(ctx context.Context, r *report, servers []string, omit string, use func(*broker) error) error {
	page, err := os.ReadFile(filepath.Join(r.programs, "../../../../docs/operate/load-balancer.md"))
	if err != nil {
		return err
	}
	config := manualProxy.FindString(string(page))
	if config == "" {
		return errors.New("docs/operate/load-balancer.md has no backend for HAProxy")
	}
	b.proxy, err = proctest.FreeAddr()
	if err != nil {
		return err
	}
	lastResort, err := proctest.FreeAddr()
	if err != nil {
		return err
	}
	nodes := "    server node0 " + servers[0] + "\n"
	for i, server := range servers[1:] {
		nodes += fmt.Sprintf("    server node%d %s backup\n", i+1, server)
	}
	config = regexp.MustCompile(omit).ReplaceAllString(config, "")
	config = manualNodes.ReplaceAllString(strings.ReplaceAll(config, "127.0.0.1:6378", lastResort), nodes)
	config = "frontend clients\n    mode tcp\n    bind " + b.proxy + "\n    default_backend phonond\n" + config
	proxy, err := startListener(ctx, r, b.proxy, config, func(file string) *exec.Cmd {
		return exec.Command(haproxy(), "-f", file)
	})
	if err != nil {
		return err
	}
	defer proxy.end()
	return use(b)
}

// haproxy returns the path of HAProxy, which Debian installs outside an ordinary user's PATH.
func haproxy() string {
	if path, err := exec.LookPath("haproxy"); err == nil {
		return path
	}
	return "/usr/sbin/haproxy"
}

// startListener writes a configuration file, starts the server that reads it, and waits until that listens at addr.
func startListener(ctx context.Context, r *report, addr, config string, command func(file string) *exec.Cmd) (*subprocess, error) {
	file := filepath.Join(r.dir, addr+".conf")
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		return nil, err
	}
	s, err := startSubprocess(command(file))
	if err != nil {
		return nil, err
	}
	err = proctest.Within(ctx, startTimeout, func() error {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	if err != nil {
		s.end()
		return nil, fmt.Errorf("%w\n%s", err, s.output())
	}
	return s, nil
}
