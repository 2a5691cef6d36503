//go:build linux

package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"

	"phonond/scripts/harness/proctest"
)

// member is a member of an etcd cluster or of a bare Raft group. It has a process of its own, like the other servers.
type member struct {
	*proctest.Process
	client string      // the member's client address
	tls    *tls.Config // of its clients; nil without TLS
}

func (e member) dial() (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{Endpoints: []string{e.client}, TLS: e.tls, DialTimeout: startTimeout, Logger: zap.NewNop()})
}

type members []member

// memberCommand is the subcommand with which this binary runs an etcd member. Its arguments are the member's
// name, data directory, peer address, client address, etcd's initial-cluster value, advertised peer address, and
// for TLS the directory of its [credentials].
const memberCommand = "etcd-member"

func runMember(ctx context.Context, args []string) error {
	cfg, scheme := embed.NewConfig(), "http"
	if len(args) > 6 {
		c := credentials{dir: args[6]}
		scheme = "https"
		cfg.ClientTLSInfo.CertFile, cfg.ClientTLSInfo.KeyFile = c.server()
		cfg.PeerTLSInfo.CertFile, cfg.PeerTLSInfo.KeyFile = c.server()
		cfg.PeerTLSInfo.ClientCertFile, cfg.PeerTLSInfo.ClientKeyFile = c.client()
		cfg.PeerTLSInfo.TrustedCAFile, cfg.PeerTLSInfo.ClientCertAuth = c.ca(), true
		// On a TLS port that it shares with HTTP, etcd serves gRPC through net/http, which is slower.
		cfg.ListenClientHttpUrls = []url.URL{{Scheme: scheme, Host: "127.0.0.1:0"}}
	}
	peer, client := url.URL{Scheme: scheme, Host: args[2]}, url.URL{Scheme: scheme, Host: args[3]}
	cfg.Name, cfg.Dir, cfg.InitialCluster = args[0], args[1], args[4]
	cfg.ListenPeerUrls, cfg.AdvertisePeerUrls = []url.URL{peer}, []url.URL{{Scheme: scheme, Host: args[5]}}
	cfg.ListenClientUrls, cfg.AdvertiseClientUrls = []url.URL{client}, []url.URL{client}
	cfg.LogLevel, cfg.ZapLoggerBuilder = "error", embed.NewZapLoggerBuilder(zap.NewNop())
	e, err := embed.StartEtcd(cfg)
	if err != nil {
		return err
	}
	defer e.Close()
	<-ctx.Done()
	return nil
}

// startMembers starts a cluster without waiting for it. advertise returns the address at which its peers reach
// member i, given the one on which it listens. With credentials, clients and peers use TLS.
func startMembers(dir string, number int, secrets *credentials, advertise func(i int, peer string) (string, error)) (m members, err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	var config *tls.Config
	scheme := "http"
	if secrets != nil {
		config, scheme = secrets.tls, "https"
	}
	var peers, clients, advertised, initial []string
	for i := range number {
		p, err1 := proctest.FreeAddr()
		c, err2 := proctest.FreeAddr()
		a, err3 := advertise(i, p)
		if err := errors.Join(err1, err2, err3); err != nil {
			return nil, err
		}
		peers, clients, advertised = append(peers, p), append(clients, c), append(advertised, a)
		initial = append(initial, fmt.Sprintf("m%d=%s://%s", i, scheme, a))
	}
	for i := range number {
		cmd := exec.Command(self, memberCommand, fmt.Sprint("m", i), filepath.Join(dir, fmt.Sprint("etcd-", i)),
			peers[i], clients[i], strings.Join(initial, ","), advertised[i])
		if secrets != nil {
			cmd.Args = append(cmd.Args, secrets.dir)
		}
		cmd.Stderr = os.Stderr
		p, err := proctest.StartProcess(cmd)
		if err != nil {
			return m, err
		}
		m = append(m, member{p, clients[i], config})
	}
	return m, nil
}

// startEtcd starts three members, and returns them with the leader last, as in [testCluster.everyNode].
func startEtcd(ctx context.Context, dir string, secrets *credentials) (members, error) {
	m, err := startMembers(dir, 3, secrets, func(_ int, peer string) (string, error) { return peer, nil })
	if err != nil {
		return m, err
	}
	if err := proctest.Until(ctx, func() error { return m.electFirst(ctx) }); err != nil {
		return m, err
	}
	slices.Reverse(m)
	return m, proctest.Until(ctx, func() error {
		l, err := m.opener(etcdWorkloads["get"])(ctx, 0, "")
		if err != nil {
			return err
		}
		defer l.close()
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		return l.lock(short)
	})
}

// electFirst makes the first member the leader. It fails unless all members answer and one of them leads.
func (m members) electFirst(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	var first uint64
	var leader *clientv3.Client
	for i, e := range m {
		cli, err := e.dial()
		if err != nil {
			return err
		}
		defer cli.Close()
		status, err := cli.Status(ctx, e.client)
		if err != nil {
			return err
		}
		if i == 0 {
			first = status.Header.MemberId
		}
		if status.Leader == status.Header.MemberId {
			leader = cli
		}
	}
	if leader == nil {
		return errors.New("etcd has no leader")
	}
	_, err := leader.MoveLeader(ctx, first)
	return err
}

func (m members) pids() (list []int) {
	for _, e := range m {
		list = append(list, e.Pid())
	}
	return list
}

func (m members) stop() {
	for _, e := range m {
		_ = e.Kill()
	}
}

// etcdWorkloads are the workloads' idiomatic equivalents for etcd.
var etcdWorkloads = map[string]func(cli *clientv3.Client, name string) (locker, error){
	"pair": etcdMutex,
	"incr": func(cli *clientv3.Client, _ string) (locker, error) {
		return locker{func(ctx context.Context) error { _, err := cli.Put(ctx, someKey("n"), "1"); return err }, noUnlock, cli.Close}, nil
	},
	"get": func(cli *clientv3.Client, _ string) (locker, error) {
		return locker{func(ctx context.Context) error { _, err := cli.Get(ctx, someKey("n")); return err }, noUnlock, cli.Close}, nil
	},
}

// opener connects each client to one of the members.
func (m members) opener(does func(*clientv3.Client, string) (locker, error)) opener {
	return func(_ context.Context, i int, name string) (locker, error) {
		cli, err := m[i%len(m)].dial()
		if err != nil {
			return locker{}, err
		}
		l, err := does(cli, name)
		if err != nil {
			cli.Close()
		}
		return l, err
	}
}

// etcdMutex returns a locker that uses etcd's own mutex, with a session for each client.
func etcdMutex(cli *clientv3.Client, name string) (locker, error) {
	session, err := concurrency.NewSession(cli)
	if err != nil {
		return locker{}, err
	}
	mutex := concurrency.NewMutex(session, "/"+name)
	return locker{mutex.Lock, mutex.Unlock, func() error { return errors.Join(session.Close(), cli.Close()) }}, nil
}
