//go:build unix

package deployguide

import (
	"context"
	"errors"
	"os"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
)

// markDownTimeout is how long HAProxy may take to give up on a hung node: three checks, each of 2 s plus its timeout.
const markDownTimeout = 30 * time.Second

// useProxy runs HAProxy with the guide's text on the operator's machine, and hangs the machine at which a client waits.
// Only the proxy can then close the connection.
func (t *deployment) useProxy(ctx context.Context) error {
	if err := os.WriteFile(t.path(operator, "root/haproxy.cfg"), []byte(t.manual.proxy), 0o644); err != nil {
		return err
	}
	proxy, err := t.serve(ctx, "haproxy -f haproxy.cfg")
	if err != nil {
		return err
	}
	defer proxy.Kill()
	read := redisCLI(operator, true, true, "GET greeting")
	if err := t.eventually(ctx, read, is("hello")); err != nil {
		return err
	}
	waiter, err := t.serve(ctx, redisCLI(operator, true, true, "BLPOP jobs 0"))
	if err != nil {
		return err
	}
	defer waiter.Kill()
	node, err := t.nodeWithWaiter(ctx)
	if err != nil {
		return err
	}
	freeze := func(state string) error { // systemd too, whose watchdog would otherwise kill the node
		return os.WriteFile(t.cgroups[node][0]+"/cgroup.freeze", []byte(state), 0)
	}
	if err := freeze("1"); err != nil {
		return err
	}
	select {
	case <-waiter.Done():
		err = t.eventually(ctx, read, is("hello"))
	case <-time.After(markDownTimeout):
		err = errors.New("HAProxy keeps a client connected to a hung node")
	}
	err = errors.Join(err, freeze("0"), t.start(ctx, nil))
	return passed("HAProxy disconnects the clients of a hung node, and sends them to another", err)
}

// nodeWithWaiter waits until a node has a blocked client, and returns it.
func (t *deployment) nodeWithWaiter(ctx context.Context) (node string, err error) {
	err = proctest.Within(ctx, stepTimeout, func() error {
		for _, node = range t.nodes {
			if out, _ := t.run(ctx, redisCLI(node, true, true, "INFO clients")); strings.Contains(out, "blocked_clients:1") {
				return nil
			}
		}
		return errors.New("no node has a blocked client")
	})
	return node, err
}
