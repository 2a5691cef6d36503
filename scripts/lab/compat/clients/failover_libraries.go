package clients

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"phonond/scripts/harness/proctest"
)

// stepInterval is how long a client sleeps between two steps.
const stepInterval = 50 * time.Millisecond

// target tells a client where to count.
type target struct {
	mode, key, password string
	seeds               []string // the sentinels, or in cluster mode the nodes
	programs            string   // the directory of programs in other languages
}

// countFunc runs a client with its library's default settings, and records each step until ctx is done. A step
// increments the key, and in cluster mode then reads it.
type countFunc func(ctx context.Context, t target, record func(int64, error)) error

// clusterSupport is what a library can do with a Redis Cluster.
type clusterSupport int

const (
	noClusterMode clusterSupport = iota
	masterReads
	replicaReads
)

// library is a client library in the failover suites.
type library struct {
	name    string
	run     countFunc
	cluster clusterSupport
	// allowance extends a fault's limit by the time that the library itself sleeps.
	allowance map[string]time.Duration
}

var libraries = []library{
	{name: "redis-py", run: countIn("/usr/bin/python3", "python/failover.py"), cluster: replicaReads},
	{name: "Celery", run: countIn("/usr/bin/python3", "python/celeryfailover.py"), allowance: celeryAllowance},
	{name: "ioredis", run: countIn("node", "node/ioredisfailover.mjs"), cluster: replicaReads},
	{name: "node-redis", run: countIn("node", "node/noderedisfailover.mjs"), cluster: replicaReads},
	{name: "go-redis", run: countWithGoRedis, cluster: replicaReads},
	{name: "rueidis", run: countWithRueidis, cluster: replicaReads},
	{name: "redis-client", run: countIn("ruby", "ruby/failover.rb"), cluster: replicaReads},
	{name: "Predis", run: countIn("php", "php/failover.php"), cluster: masterReads},
}

// celeryAllowance covers two timers of a Celery worker. After every reconnection it waits 1 s for other workers to
// answer (Mingle.send_hello). If it has tried every sentinel before the election ends, it first sleeps for 2 s
// (interval_start of kombu's Connection._ensure_connection).
var celeryAllowance = map[string]time.Duration{killFault: 2 * time.Second, termFault: time.Second}

// countIn returns a client in another language:
//
//	PROGRAM MODE KEY HOST:PORT...
//
// It takes the password from REDIS_PASSWORD, and prints a line for each step: INCR's reply, or the error.
func countIn(interpreter, path string) countFunc {
	return func(ctx context.Context, t target, record func(int64, error)) error {
		cmd := exec.CommandContext(ctx, interpreter, append([]string{filepath.Join(t.programs, path), t.mode, t.key}, t.seeds...)...)
		out, in, err := os.Pipe()
		if err != nil {
			return err
		}
		defer out.Close()
		var stderr strings.Builder
		cmd.Stdout, cmd.Stderr, cmd.Env = in, &stderr, append(os.Environ(), "REDIS_PASSWORD="+t.password)
		process, err := proctest.StartProcess(cmd)
		in.Close()
		if err != nil {
			return err
		}
		for lines := bufio.NewScanner(out); lines.Scan(); {
			value, err := strconv.ParseInt(lines.Text(), 10, 64)
			if err != nil {
				err = errors.New(lines.Text())
			}
			record(value, err)
		}
		code := process.Code()
		return fmt.Errorf("exit code %d\n%s", code, &stderr)
	}
}

// count runs the steps of a client in this process.
func count(ctx context.Context, t target, record func(int64, error), incr func() (int64, error), get func() error) error {
	for proctest.Sleep(ctx, stepInterval) {
		value, err := incr()
		if err == nil && t.mode == clusterMode {
			err = get()
		}
		record(value, err)
	}
	return ctx.Err()
}

func countWithGoRedis(ctx context.Context, t target, record func(int64, error)) error {
	var c redis.UniversalClient
	if t.mode == sentinelMode {
		c = redis.NewFailoverClient(&redis.FailoverOptions{
			MasterName:    masterName,
			SentinelAddrs: slices.Clone(t.seeds),
			Password:      t.password,
		})
	} else {
		c = redis.NewClusterClient(&redis.ClusterOptions{
			Addrs:    slices.Clone(t.seeds),
			Password: t.password,
			ReadOnly: true,
		})
	}
	defer c.Close()
	return count(ctx, t, record,
		func() (int64, error) { return c.Incr(ctx, t.key).Result() },
		func() error { return c.Get(ctx, t.key).Err() })
}

func countWithRueidis(ctx context.Context, t target, record func(int64, error)) error {
	o := rueidis.ClientOption{InitAddress: slices.Clone(t.seeds), Password: t.password}
	if t.mode == sentinelMode {
		o.Sentinel.MasterSet = masterName
	} else {
		o.SendToReplicas = func(cmd rueidis.Completed) bool { return cmd.IsReadOnly() }
	}
	var c rueidis.Client
	err := proctest.Until(ctx, func() (err error) {
		if c, err = rueidis.NewClient(o); err != nil {
			record(0, err)
		}
		return err
	})
	if err != nil {
		return err
	}
	defer c.Close()
	return count(ctx, t, record,
		func() (int64, error) { return c.Do(ctx, c.B().Incr().Key(t.key).Build()).AsInt64() },
		func() error { return c.Do(ctx, c.B().Get().Key(t.key).Build()).Error() })
}
