package clients

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client"
	"phonond/scripts/harness/proctest"
)

// locker is an application that acquires and releases a lock, written idiomatically for its library and with
// default settings.
type locker interface {
	acquire(ctx context.Context) error // blocks until the lock is acquired
	release(ctx context.Context) error
	waiting() bool // reports whether the client has requested the lock and is still waiting
	end()
}

// lockTime is the time to live of the locks of plain Redis clients.
const lockTime = 30 * time.Second

// pollPause is the pause between two attempts of clients that have to poll.
const pollPause = 100 * time.Millisecond

// hasWaiters reports whether a client is queued for a native lock.
func hasWaiters(addr, key string) bool {
	info, err := proctest.Call(addr, "LOCK.INFO", key)
	return err == nil && len(info.Field("queue").Elems) > 0
}

// goProcess is a locker that uses phonond's Go client.
type goProcess struct {
	client  *client.Client
	process *client.Process
	lock    *client.Lock
	key     string
	healthy string
}

func newGoProcess(ctx context.Context, h *hungNode, addrs []string, key string) (locker, error) {
	c, err := client.New(client.Config{Addrs: addrs})
	if err != nil {
		return nil, err
	}
	p, err := c.OpenProcess(ctx, client.ProcessOptions{Name: "worker"})
	return &goProcess{client: c, process: p, key: key, healthy: h.healthy}, err
}

func (g *goProcess) acquire(ctx context.Context) (err error) {
	g.lock, err = g.process.Lock(ctx, g.key, client.LockOptions{})
	return err
}

func (g *goProcess) release(ctx context.Context) error { return g.lock.Unlock(ctx) }
func (g *goProcess) waiting() bool                     { return hasWaiters(g.healthy, g.key) }
func (g *goProcess) end()                              { g.client.Close() }

// plainGo is a locker that uses go-redis.
type plainGo struct {
	client  *redis.Client
	key, me string
	refused atomic.Bool
}

func newPlainGo(_ context.Context, _ *hungNode, addrs []string, key string) (locker, error) {
	return &plainGo{
		client: redis.NewClient(&redis.Options{Addr: addrs[0]}),
		key:    key,
		me:     fmt.Sprint(addrs[0], time.Now().UnixNano()),
	}, nil
}

var releaseLock = redis.NewScript(releaseScript)

func (g *plainGo) acquire(ctx context.Context) error {
	for ctx.Err() == nil {
		taken, err := g.client.SetNX(ctx, g.key, g.me, lockTime).Result()
		if err == nil && !taken { // the lock may be ours already, if the reply to an earlier SET NX was lost
			var holder string
			holder, err = g.client.Get(ctx, g.key).Result()
			taken = err == nil && holder == g.me
		}
		if taken {
			return nil
		}
		g.refused.Store(err == nil)
		time.Sleep(pollPause)
	}
	return ctx.Err()
}

func (g *plainGo) release(ctx context.Context) error {
	for ctx.Err() == nil {
		if releaseLock.Run(ctx, g.client, []string{g.key}, g.me).Err() == nil {
			return nil
		}
		time.Sleep(pollPause)
	}
	return ctx.Err()
}

func (g *plainGo) waiting() bool { return g.refused.Load() }
func (g *plainGo) end()          { g.client.Close() }

// plainPython is a locker that uses redis-py.
type plainPython struct{ *subprocess }

func newPlainPython(_ context.Context, h *hungNode, addrs []string, key string) (locker, error) {
	s, err := startSubprocess(exec.Command("/usr/bin/python3", filepath.Join(h.programs, "python/lock.py"), addrs[0], key))
	return plainPython{s}, err
}

func (p plainPython) acquire(ctx context.Context) error { return p.does(ctx, "has") }
func (p plainPython) release(ctx context.Context) error { return p.does(ctx, "gave") }

func (p plainPython) does(ctx context.Context, what string) error {
	if _, err := io.WriteString(p.stdin, "\n"); err != nil {
		return err
	}
	return p.expect(ctx, what+"\n")
}

func (p plainPython) waiting() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return strings.Contains(p.out.String()[p.read:], "waits")
}

// lockCommand is a locker that runs a shell command under "phononctl lock".
type lockCommand struct {
	*subprocess
	h     *hungNode
	addrs string
	key   string
}

func newLockCommand(_ context.Context, h *hungNode, addrs []string, key string) (locker, error) {
	return &lockCommand{h: h, addrs: strings.Join(addrs, ","), key: key}, nil
}

func (l *lockCommand) acquire(ctx context.Context) (err error) {
	cmd := exec.Command(l.h.phononctl, "lock", l.key, "--", "sh", "-c", "echo has; read line")
	cmd.Env = append(os.Environ(), "PHONONCTL_ADDR="+l.addrs)
	l.subprocess, err = startSubprocess(cmd)
	if err != nil {
		return err
	}
	return l.expect(ctx, "has\n")
}

func (l *lockCommand) release(context.Context) error {
	if _, err := io.WriteString(l.stdin, "\n"); err != nil {
		return err
	}
	if err := l.awaitExit(); err != nil {
		return err
	}
	if code := l.process.Code(); code != 0 {
		return errors.New("phononctl lock: " + l.out.String())
	}
	return nil
}

func (l *lockCommand) waiting() bool { return hasWaiters(l.h.healthy, l.key) }

func (l *lockCommand) end() {
	if l.subprocess != nil {
		l.subprocess.end()
	}
}
