package proctest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"phonond/scripts/harness/testtool"
)

// Redis is a redis-server child process, used as a reference or as a mirror's target.
type Redis struct {
	*Process // the server's most recent process
	Addr     string
	Dir      string
	program  string // by default, the redis-server in PATH
}

// StartRedis starts a redis-server in the existing directory dir, and waits until it answers. Persistence is
// off unless flags enable it.
func StartRedis(ctx context.Context, dir string, flags ...string) (*Redis, error) {
	return StartRedisProgram(ctx, "", dir, flags...)
}

// StartRedisProgram is [StartRedis] with another program, such as a valkey-server.
func StartRedisProgram(ctx context.Context, program, dir string, flags ...string) (*Redis, error) {
	addr, err := FreeAddr()
	if err != nil {
		return nil, err
	}
	r := &Redis{Addr: addr, Dir: dir, program: program}
	if err := r.Start(ctx, flags...); err != nil {
		return nil, err
	}
	return r, nil
}

// Start restarts a stopped server with the same address and directory, and waits until it answers.
func (r *Redis) Start(ctx context.Context, flags ...string) error {
	path, err := exec.LookPath(cmp.Or(r.program, "redis-server"))
	if err != nil {
		return fmt.Errorf("a real redis-server (7.0) is needed: %w", err)
	}
	host, port, err := net.SplitHostPort(r.Addr)
	if err != nil {
		return err
	}
	args := []string{"--bind", host, "--port", port, "--dir", r.Dir, "--save", "", "--appendonly", "no"}
	r.Process, err = StartProcess(exec.Command(path, append(args, flags...)...))
	if err != nil {
		return err
	}
	err = Until(ctx, func() error {
		c, err := Dial(r.Addr)
		if err != nil {
			return err
		}
		defer c.Close()
		v, err := c.Do("PING") // an error reply will do: the server may require a password
		if strings.HasPrefix(v.Str, "LOADING") {
			return errors.New(v.Str)
		}
		return err
	})
	if err != nil {
		r.Kill()
		return fmt.Errorf("redis-server does not answer: %w", err)
	}
	return nil
}

// RunRedis runs a redis-server until the test ends, and returns its address. See [RedisFor].
func RunRedis(t testing.TB, flags ...string) string {
	t.Helper()
	return RedisFor(t, flags...).Addr
}

// RedisFor is [StartRedis] for a test, which it skips if Redis 7.0 is not installed. The server ends with the test.
func RedisFor(t testing.TB, flags ...string) *Redis {
	t.Helper()
	NeedRedis(t)
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	r, err := StartRedis(ctx, t.TempDir(), flags...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Kill() })
	return r
}

// NeedRedis skips a test unless redis-server is installed in version 7.0. Other versions have other replies and formats.
func NeedRedis(t testing.TB) {
	t.Helper()
	if !hasRedis() {
		testtool.Missing(t, "redis-server 7.0")
	}
}

var hasRedis = sync.OnceValue(func() bool {
	version, _ := exec.Command("redis-server", "--version").Output() // empty if it is missing
	return strings.Contains(string(version), " v=7.0.")
})
