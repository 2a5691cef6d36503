//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"

	"phonond/scripts/harness/proctest"
)

// member is a member of an etcd cluster. It has a process of its own, like the other servers.
type member struct {
	*proctest.Process
	client string // the member's client address
}

type members []member

// memberCommand is the subcommand with which this binary runs an etcd member. Its arguments are the member's
// name, data directory, peer address, client address, and etcd's initial-cluster value.
const memberCommand = "etcd-member"

func runMember(ctx context.Context, args []string) error {
	peer, client := url.URL{Scheme: "http", Host: args[2]}, url.URL{Scheme: "http", Host: args[3]}
	cfg := embed.NewConfig()
	cfg.Name, cfg.Dir, cfg.InitialCluster = args[0], args[1], args[4]
	cfg.ListenPeerUrls, cfg.AdvertisePeerUrls = []url.URL{peer}, []url.URL{peer}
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

func startEtcd(ctx context.Context, dir string) (m members, err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	const number = 3
	var peers, clients, initial []string
	for i := range number {
		p, err1 := proctest.FreeAddr()
		c, err2 := proctest.FreeAddr()
		if err := errors.Join(err1, err2); err != nil {
			return nil, err
		}
		peers, clients, initial = append(peers, p), append(clients, c), append(initial, fmt.Sprintf("m%d=http://%s", i, p))
	}
	for i := range number {
		cmd := exec.Command(self, memberCommand, fmt.Sprint("m", i), filepath.Join(dir, fmt.Sprint("etcd-", i)), peers[i], clients[i], strings.Join(initial, ","))
		cmd.Stderr = os.Stderr
		p, err := proctest.StartProcess(cmd)
		if err != nil {
			return m, err
		}
		m = append(m, member{p, clients[i]})
	}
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
		cli, err := clientv3.New(clientv3.Config{Endpoints: []string{m[i%len(m)].client}, DialTimeout: startTimeout, Logger: zap.NewNop()})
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
