package commands

import (
	"context"
	"fmt"
	"time"

	"phonond/scripts/harness/proctest"
)

// harness holds the servers that are compared.
type harness struct {
	redis     *server
	others    []*server
	processes []*proctest.Process
}

// startTimeout is how long a server may take to start.
const startTimeout = 60 * time.Second

// open starts the servers. The caller has to close the result, even after an error.
func open(ctx context.Context, o options, dir string) (l *harness, err error) {
	var program string
	if !o.self && len(o.addrs) == 0 {
		if program, err = proctest.Build(ctx, dir); err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	l = &harness{}
	l.redis, err = l.startRedis(ctx, "redis", dir)
	if err != nil {
		return l, err
	}
	switch {
	case o.self:
		return l, l.add(l.startRedis(ctx, "another redis", dir))
	case len(o.addrs) > 0:
		for _, addr := range o.addrs {
			if err := l.add(newServer(addr, addr)); err != nil {
				return l, err
			}
		}
		return l, nil
	}
	if err := l.add(l.startDev(ctx, "one node", program, dir, "one=1", 0)); err != nil {
		return l, err
	}
	if err := l.add(l.startDev(ctx, "two regions", program, dir, "one=2,two=2", 2)); err != nil {
		return l, err
	}
	spread, err := l.startDev(ctx, "spread keys", program, dir, "one=2,two=2", 2, "--default-placement=spread")
	if err != nil {
		return l, err
	}
	spread.groups = true
	return l, l.add(spread, nil)
}

func (l *harness) add(s *server, err error) error {
	if err == nil {
		l.others = append(l.others, s)
	}
	return err
}

func (l *harness) startRedis(ctx context.Context, name, dir string) (*server, error) {
	r, err := proctest.StartRedis(ctx, dir)
	if err != nil {
		return nil, err
	}
	l.processes = append(l.processes, r.Process)
	return newServer(name, r.Addr)
}

// startDev starts a single-process cluster, and connects to the node with index at.
func (l *harness) startDev(ctx context.Context, name, program, dir, topology string, at int, flags ...string) (*server, error) {
	d, err := proctest.StartDev(ctx, program, dir, append([]string{"--topology", topology}, flags...)...)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	l.processes = append(l.processes, d.Process)
	return newServer(name, d.Addr(at))
}

// close stops all servers.
func (l *harness) close() {
	for _, p := range l.processes {
		p.Kill()
	}
}
