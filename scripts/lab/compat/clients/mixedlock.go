package clients

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"

	"phonond/scripts/harness/proctest"
)

// fleetTime is how long the clients contend for the lock, unless the flag -fleet is given.
const fleetTime = 5 * time.Second

const (
	fleetKey = "fleet:lock"
	fleetTTL = 20 * time.Second // longer than any client keeps the lock
	// fleetOfKind is the number of clients of each kind.
	fleetOfKind = 2
)

// lockChecker checks mutual exclusion, and counts the grants for each kind of client.
type lockChecker struct {
	proctest.MutexChecker
	mu         sync.Mutex
	grants     map[string]int
	violations []error
}

func (j *lockChecker) enter(kind string, token int64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if err := j.Enter(token); err != nil {
		j.violations = append(j.violations, fmt.Errorf("%s: %w", kind, err))
	}
	j.grants[kind]++
}

// fleet runs clients of all kinds that compete for one lock through all nodes: redis-py, redsync,
// SET NX with a script, and phonond's own client.
type fleet struct {
	*report
	lockChecker
	until time.Time
	lasts time.Duration
}

func mixedFleet(ctx context.Context, r *report) error {
	f := &fleet{report: r, lasts: r.fleet, until: time.Now().Add(r.fleet)}
	f.grants = map[string]int{}
	kinds := []struct {
		name string
		run  func(ctx context.Context, rdb *redis.Client, node string) error
	}{{"redis-py", f.redisPy}, {"redsync", f.redSync}, {"SET NX", f.setNX}, {"native", f.native}}
	err := proctest.Parallel(len(kinds)*fleetOfKind, func(i int) error {
		kind := kinds[i%len(kinds)]
		node := r.nodes[i%len(r.nodes)]
		rdb := redis.NewClient(&redis.Options{Addr: node, MaxRetries: -1, ReadTimeout: time.Minute})
		defer rdb.Close()
		if err := kind.run(ctx, rdb, node); err != nil {
			return fmt.Errorf("%s: %w", kind.name, err)
		}
		return nil
	})
	if err = errors.Join(append(f.violations, err)...); err != nil {
		return err
	}
	for _, k := range kinds {
		if f.grants[k.name] == 0 {
			return fmt.Errorf("%s never acquired the lock", k.name)
		}
	}
	r.ok(fmt.Sprintf("one holder at a time and increasing fencing tokens for %v; grants: %v", f.lasts, f.grants))
	return nil
}

func (f *fleet) over(ctx context.Context) bool {
	return ctx.Err() != nil || !time.Now().Before(f.until)
}

// hold briefly holds a lock that a client has just acquired. A fencing token of 0 is looked up with LOCK.INFO.
func (f *fleet) hold(ctx context.Context, kind string, rdb *redis.Client, token int64) error {
	if token == 0 {
		v, err := rdb.Do(ctx, "LOCK.INFO", fleetKey).Result()
		info, ok := v.(map[any]any)
		if err != nil || !ok {
			return fmt.Errorf("LOCK.INFO of a held lock = %v, %w", v, err)
		}
		holders, _ := info["holders"].([]any)
		if len(holders) != 1 {
			return fmt.Errorf("holders: %v", holders)
		}
		token, _ = holders[0].(map[any]any)["token"].(int64)
	}
	f.enter(kind, token)
	sleepJittered(ctx, time.Millisecond)
	f.Leave()
	return nil
}

// sleepJittered waits for a random time up to twice the given one.
func sleepJittered(ctx context.Context, d time.Duration) { proctest.Sleep(ctx, rand.N(2*d)) }

func (f *fleet) redSync(ctx context.Context, rdb *redis.Client, _ string) error {
	m := redsync.New(goredis.NewPool(rdb)).NewMutex(fleetKey, redsync.WithExpiry(fleetTTL), redsync.WithTries(1))
	for ; !f.over(ctx); sleepJittered(ctx, 5*time.Millisecond) {
		var taken *redsync.ErrTaken
		switch err := m.LockContext(ctx); {
		case errors.As(err, &taken):
			continue
		case err != nil:
			return err
		}
		if err := f.hold(ctx, "redsync", rdb, 0); err != nil {
			return err
		}
		if ok, err := m.UnlockContext(ctx); !ok || err != nil {
			return fmt.Errorf("unlock: %v, %w", ok, err)
		}
	}
	return nil
}

// releaseScript deletes the lock if it still belongs to the caller.
const releaseScript = `if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("del", KEYS[1]) else return 0 end`

func (f *fleet) setNX(ctx context.Context, rdb *redis.Client, _ string) error {
	owner := fmt.Sprint("plain-", rand.Uint64())
	for ; !f.over(ctx); sleepJittered(ctx, 5*time.Millisecond) {
		ok, err := rdb.SetNX(ctx, fleetKey, owner, fleetTTL).Result()
		switch {
		case err != nil:
			return err
		case !ok:
			continue
		}
		if err := f.hold(ctx, "SET NX", rdb, 0); err != nil {
			return err
		}
		if n, err := rdb.Eval(ctx, releaseScript, []string{fleetKey}, owner).Int(); n != 1 || err != nil {
			return fmt.Errorf("release: %d, %w", n, err)
		}
	}
	return nil
}

func (f *fleet) native(ctx context.Context, rdb *redis.Client, _ string) error {
	owner := fmt.Sprint("native-", rand.Uint64())
	// Pause between acquisitions, so that the polling clients get the lock too.
	for ; !f.over(ctx); sleepJittered(ctx, 20*time.Millisecond) {
		v, err := rdb.Do(ctx, "LOCK.ACQUIRE", fleetKey, owner, fleetTTL.Milliseconds(), "WAIT", 1000).Int64Slice()
		switch {
		case errors.Is(err, redis.Nil):
			continue
		case err != nil:
			return err
		}
		if err := f.hold(ctx, "native", rdb, v[0]); err != nil {
			return err
		}
		if n, err := rdb.Do(ctx, "LOCK.RELEASE", fleetKey, v[0]).Int(); n != 0 || err != nil {
			return fmt.Errorf("release: %d, %w", n, err)
		}
	}
	return nil
}

// redisPy runs a process that reports when it has the lock.
func (f *fleet) redisPy(ctx context.Context, _ *redis.Client, node string) error {
	cmd := exec.CommandContext(ctx, "/usr/bin/python3", filepath.Join(f.programs, "python/fleet.py"), node, fleetKey,
		fmt.Sprint(time.Until(f.until).Seconds()))
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	err = f.listen(in, out)
	return errors.Join(err, cmd.Wait())
}

func (f *fleet) listen(in io.WriteCloser, out io.Reader) error {
	defer in.Close()
	for lines := bufio.NewScanner(out); lines.Scan(); {
		word, rest, _ := strings.Cut(lines.Text(), " ")
		switch word {
		case "enter":
			token, err := strconv.ParseInt(rest, 10, 64)
			if err != nil {
				return err
			}
			f.enter("redis-py", token)
		case "leave":
			f.Leave()
		default:
			return fmt.Errorf("unexpected output from redis-py: %q", lines.Text())
		}
		if _, err := io.WriteString(in, "\n"); err != nil {
			return err
		}
	}
	return nil
}
