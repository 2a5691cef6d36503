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

// locker is a program that takes and releases a lock again and again. It is written as users of its
// library would write it, with the default settings of the library.
type locker interface {
	take(ctx context.Context) error // returns when it has the lock
	give(ctx context.Context) error
	waits() bool // whether it has tried to get the lock and is still waiting
	end()
}

// lockTime is the time to live of the locks of plain Redis clients.
const lockTime = 30 * time.Second

// pollPause is the pause between two attempts of clients that have to poll.
const pollPause = 100 * time.Millisecond

// inLine reports whether a client is queued for a native lock.
func inLine(addr, key string) bool {
	info, err := proctest.Call(addr, "LOCK.INFO", key)
	return err == nil && len(info.Field("queue").Elems) > 0
}

// goProcess is a program with phonond/client.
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

func (g *goProcess) take(ctx context.Context) (err error) {
	g.lock, err = g.process.Lock(ctx, g.key, client.LockOptions{})
	return err
}

func (g *goProcess) give(ctx context.Context) error { return g.lock.Unlock(ctx) }
func (g *goProcess) waits() bool                    { return inLine(g.healthy, g.key) }
func (g *goProcess) end()                           { g.client.Close() }

// plainGo is a program with go-redis.
type plainGo struct {
	client  *redis.Client
	key, me string
	refused atomic.Bool
}

func newPlainGo(_ context.Context, _ *hungNode, addrs []string, key string) (locker, error) {
	return &plainGo{client: redis.NewClient(&redis.Options{Addr: addrs[0]}), key: key, me: fmt.Sprint(addrs[0], time.Now().UnixNano())}, nil
}

var giveBack = redis.NewScript(releaseScript)

func (g *plainGo) take(ctx context.Context) error {
	for ctx.Err() == nil {
		taken, err := g.client.SetNX(ctx, g.key, g.me, lockTime).Result()
		if err == nil && !taken { // the reply to an earlier successful attempt may have been lost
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

func (g *plainGo) give(ctx context.Context) error {
	for ctx.Err() == nil {
		if giveBack.Run(ctx, g.client, []string{g.key}, g.me).Err() == nil {
			return nil
		}
		time.Sleep(pollPause)
	}
	return ctx.Err()
}

func (g *plainGo) waits() bool { return g.refused.Load() }
func (g *plainGo) end()        { g.client.Close() }

// plainPython is a program with redis-py.
type plainPython struct{ *session }

func newPlainPython(_ context.Context, h *hungNode, addrs []string, key string) (locker, error) {
	s, err := begin(exec.Command("/usr/bin/python3", filepath.Join(h.programs, "python/lock.py"), addrs[0], key))
	return plainPython{s}, err
}

func (p plainPython) take(ctx context.Context) error { return p.does(ctx, "has") }
func (p plainPython) give(ctx context.Context) error { return p.does(ctx, "gave") }

func (p plainPython) does(ctx context.Context, what string) error {
	if _, err := io.WriteString(p.stdin, "\n"); err != nil {
		return err
	}
	return p.sees(ctx, what+"\n")
}

func (p plainPython) waits() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return strings.Contains(p.out.String()[p.read:], "waits")
}

// lockCommand is a shell command under "phononctl lock".
type lockCommand struct {
	*session
	h     *hungNode
	addrs string
	key   string
}

func newLockCommand(_ context.Context, h *hungNode, addrs []string, key string) (locker, error) {
	return &lockCommand{h: h, addrs: strings.Join(addrs, ","), key: key}, nil
}

func (l *lockCommand) take(ctx context.Context) (err error) {
	cmd := exec.Command(l.h.phononctl, "lock", l.key, "--", "sh", "-c", "echo has; read line")
	cmd.Env = append(os.Environ(), "PHONONCTL_ADDR="+l.addrs)
	if l.session, err = begin(cmd); err != nil {
		return err
	}
	return l.sees(ctx, "has\n")
}

func (l *lockCommand) give(context.Context) error {
	if _, err := io.WriteString(l.stdin, "\n"); err != nil {
		return err
	}
	if err := l.ends(); err != nil {
		return err
	}
	if code := l.process.Code(); code != 0 {
		return errors.New("phononctl lock: " + l.out.String())
	}
	return nil
}

func (l *lockCommand) waits() bool { return inLine(l.h.healthy, l.key) }

func (l *lockCommand) end() {
	if l.session != nil {
		l.session.end()
	}
}
