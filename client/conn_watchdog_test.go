package client

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/client/clienttest"
)

// lockNode starts a node that opens sessions. It replies to LOCK.ACQUIRE with acquire if the command has the argument
// WAIT, and with nil otherwise.
func lockNode(t *testing.T, acquire any) *clienttest.Node {
	return clienttest.Start(t, map[string]any{
		"SESSION.OPEN":      "session",
		"SESSION.KEEPALIVE": []any{60000, 0},
		"SESSION.CLOSE":     1,
		"SESSION.INFO":      clienttest.Map{"owns", []any{}},
		"LOCK.ACQUIRE": func(args []string) any {
			if slices.Contains(args, "WAIT") {
				return acquire
			}
			return nil
		},
		"LOCK.RELEASE": 0,
		"LOCK.RENEW":   1,
	})
}

// twoNodes returns a client that uses the second node only if the first one does not answer.
func twoNodes(t *testing.T, first, second *clienttest.Node) *Client {
	return open(t, Config{
		Regions:     map[string][]string{"a": {first.Addr}, "b": {second.Addr}},
		Region:      "a",
		DialTimeout: time.Second,
	})
}

// received waits until a node has received a command that contains text.
func received(t *testing.T, n *clienttest.Node, text string) {
	t.Helper()
	for !slices.ContainsFunc(n.Received(), func(s string) bool { return strings.Contains(s, text) }) {
		if !pause(t.Context(), time.Millisecond) {
			t.Fatalf("the node has not received %q", text)
		}
	}
}

// Lock resends its request to another node with the same owner, because the first request may have been
// granted.
func TestLockFailsOverWhenNodeHangs(t *testing.T) {
	t.Parallel()
	first, second := lockNode(t, clienttest.Never{}), lockNode(t, []any{7, -1, 1})
	p := process(t, twoNodes(t, first, second), ProcessOptions{})
	go func() {
		received(t, first, "WAIT")
		first.Hang()
	}()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	defer timeLimit(t, 8*time.Second)()
	l, err := p.Lock(ctx, "k", LockOptions{})
	if err != nil {
		t.Fatal(err)
	}
	owner := func(n *clienttest.Node) string {
		at := slices.IndexFunc(n.Received(), func(s string) bool { return strings.Contains(s, "WAIT") })
		return strings.Fields(n.Received()[at])[2]
	}
	if l.Token() != 7 || owner(first) != owner(second) {
		t.Errorf("token %d, owners %s and %s; want 7 and equal owners", l.Token(), owner(first), owner(second))
	}
}

// process opens a process, which ends when the test closes the client.
func process(t *testing.T, c *Client, o ProcessOptions) *Process {
	t.Helper()
	p, err := c.OpenProcess(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// Unlock and Close send their commands to another node if the first one hangs.
func TestUnlockFailsOverWhenNodeHangs(t *testing.T) {
	t.Parallel()
	first, second := lockNode(t, []any{7, -1, 1}), lockNode(t, nil)
	p := process(t, twoNodes(t, first, second), ProcessOptions{})
	l, err := p.Lock(t.Context(), "k", LockOptions{})
	if err != nil {
		t.Fatal(err)
	}
	first.Hang()
	inTime := timeLimit(t, 5*time.Second)
	if err := l.Unlock(t.Context()); err != nil {
		t.Error(err)
	}
	if err := p.Close(t.Context()); err != nil {
		t.Error(err)
	}
	inTime()
	received(t, second, "LOCK.RELEASE k 7")
	received(t, second, "SESSION.CLOSE session")
}

// A blocking command without a timeout must not block forever on a hung node.
func TestBlockingCommandFailsWhenNodeHangs(t *testing.T) {
	t.Parallel()
	node := clienttest.Start(t, map[string]any{"BLPOP": clienttest.Never{}})
	c := open(t, Config{Addrs: []string{node.Addr}, DialTimeout: time.Second})
	failed := make(chan error, 1)
	go func() { failed <- c.Redis().BLPop(t.Context(), 0, "k").Err() }()
	received(t, node, "BLPOP")
	node.Hang()
	defer timeLimit(t, 8*time.Second)()
	select {
	case err := <-failed:
		if !errors.Is(err, errHangs) || !errors.Is(Classify(err), ErrUnknownOutcome) {
			t.Errorf("BLPOP on a hung node = %v, want errHangs with an unknown outcome", err)
		}
	case <-time.After(testTimeout):
		t.Error("BLPOP still waits for a node that hangs")
	}
}

// A silent connection is kept as long as the node answers pings.
func TestBlockingCommandWaitsWhileNodeAnswersPings(t *testing.T) {
	t.Parallel()
	node := clienttest.Start(t, map[string]any{"BLPOP": clienttest.Never{}})
	c := open(t, Config{Addrs: []string{node.Addr}, DialTimeout: time.Second})
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	if _, err := c.Do(ctx, "BLPOP", "k", 0); !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, errHangs) {
		t.Error(err)
	}
}
