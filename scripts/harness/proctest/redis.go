package proctest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"strings"
	"testing"
)

// Redis is a redis-server that this process has started, to compare with or to copy to.
type Redis struct {
	*Process // the last process
	Addr     string
	dir      string
}

// StartRedis starts a redis-server with its data in dir, an existing directory, and waits until it
// answers. It saves nothing unless the flags say otherwise.
func StartRedis(ctx context.Context, dir string, flags ...string) (*Redis, error) {
	addr, err := FreeAddr()
	if err != nil {
		return nil, err
	}
	r := &Redis{Addr: addr, dir: dir}
	if err := r.Start(ctx, flags...); err != nil {
		return nil, err
	}
	return r, nil
}

// Start starts the server again after it has ended, with the same address and the data in its
// directory, and waits until it answers.
func (r *Redis) Start(ctx context.Context, flags ...string) error {
	path, err := exec.LookPath("redis-server")
	if err != nil {
		return fmt.Errorf("a real redis-server (7.0) is needed: %w", err)
	}
	host, port, err := net.SplitHostPort(r.Addr)
	if err != nil {
		return err
	}
	args := []string{"--bind", host, "--port", port, "--dir", r.dir, "--save", "", "--appendonly", "no"}
	if r.Process, err = StartProcess(exec.Command(path, append(args, flags...)...)); err != nil {
		return err
	}
	err = Until(ctx, func() error {
		c, err := Dial(r.Addr)
		if err != nil {
			return err
		}
		defer c.Close()
		v, err := c.Do("PING") // an error is an answer, too: the server may require a password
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

// RunRedis runs a redis-server until the test ends, and returns its address. See [StartRedis].
func RunRedis(t testing.TB, flags ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	r, err := StartRedis(ctx, t.TempDir(), flags...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Kill() })
	return r.Addr
}
