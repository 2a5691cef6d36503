package clients

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/compat/clients/incrhistory"
)

// counter is a running client that increments its own key.
type counter struct {
	library
	target
	cancel context.CancelFunc
	done   chan struct{} // closed when the client has stopped
	err    error         // why it stopped; valid once done is closed

	mu    sync.Mutex
	steps incrhistory.History
}

func (c *counter) record(value int64, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.steps = append(c.steps, incrhistory.Step{At: time.Now(), Value: value, Err: err})
}

func (c *counter) history() incrhistory.History {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clip(c.steps)
}

// awaitSteady waits until the client has worked steadily at some time after since.
func (c *counter) awaitSteady(ctx context.Context, since time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	return proctest.Until(ctx, func() error {
		select {
		case <-c.done:
			cancel()
			return fmt.Errorf("%s stopped: %w", c.name, c.err)
		default:
		}
		h := c.history()
		if _, ok := h.SteadyFrom(since); ok {
			return nil
		}
		for _, s := range slices.Backward(h) {
			if s.Err != nil && s.At.After(since) {
				return fmt.Errorf("%s does not work steadily; its last error: %w", c.name, s.Err)
			}
		}
		return fmt.Errorf("%s hangs or is slow, without an error", c.name)
	})
}

// counters has one counter for each library.
type counters []*counter

// startClients starts all libraries that have the testbed's mode. The caller must stop them.
func (t *testbed) startClients(ctx context.Context, seeds []string) (list counters) {
	t.starts++
	for _, l := range t.libraries {
		if t.mode == clusterMode && l.cluster == noClusterMode {
			continue
		}
		ctx, cancel := context.WithCancel(ctx)
		key := fmt.Sprintf("%s:%d", l.name, t.starts)
		c := &counter{
			library: l,
			target:  target{mode: t.mode, key: key, password: t.secrets.Password, seeds: seeds, programs: t.programs},
			cancel:  cancel,
			done:    make(chan struct{}),
		}
		go func() {
			defer close(c.done)
			c.err = c.run(ctx, c.target, c.record)
		}()
		list = append(list, c)
	}
	return list
}

func (list counters) stop() {
	for _, c := range list {
		c.cancel()
	}
	for _, c := range list {
		<-c.done
	}
}

func (list counters) awaitSteady(ctx context.Context, since time.Time) error {
	return proctest.Parallel(len(list), func(i int) error { return list[i].awaitSteady(ctx, since) })
}

// awaitReadsAt waits until each library that can read from replicas has sent a GET to one of the nodes.
func (list counters) awaitReadsAt(ctx context.Context, nodes []*proctest.Node) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	var mu sync.Mutex
	var missing []string
	for _, c := range list {
		if c.cluster == replicaReads {
			missing = append(missing, c.key)
		}
	}
	err := proctest.Parallel(len(nodes), func(i int) error {
		conn, err := nodes[i].Dial()
		if err != nil {
			return err
		}
		defer conn.Close()
		for err = conn.Send("MONITOR"); err == nil; {
			line, readErr := conn.Wait(ctx)
			mu.Lock()
			missing = slices.DeleteFunc(missing, func(key string) bool {
				return strings.HasSuffix(strings.ToLower(line.Str), strings.ToLower(`"get" "`+key+`"`))
			})
			if len(missing) == 0 {
				cancel()
			}
			mu.Unlock()
			err = readErr
		}
		return err
	})
	if len(missing) > 0 {
		return fmt.Errorf("no follower received a GET of %v: %w", missing, err)
	}
	return nil
}

// verify checks that no increment that was acknowledged so far is lost.
func (list counters) verify(t *testbed) error {
	var errs []error
	for _, c := range list {
		h := c.history() // before the read, since the client goes on
		stored, err := t.stored(c.key)
		if err == nil {
			err = h.CheckDurable(stored)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", c.name, err))
		}
	}
	return errors.Join(errs...)
}
