package upgrade

import (
	"context"
	"fmt"
	"strings"

	"phonond/redisproto/feature"
	"phonond/scripts/harness/proctest"
)

// checkTrustedPort opens the trusted port on the only upgraded node. The port must refuse its built-in user, which the
// old leaders lack, and serve a named one, whose rules they enforce in scripts.
func (r *rolling) checkTrustedPort(ctx context.Context, n *proctest.Node) error {
	if r.oldLevel < feature.Members || r.oldLevel >= feature.Trusted {
		return nil
	}
	addr, err := proctest.FreeAddr()
	if err != nil {
		return err
	}
	if _, err := n.Call("ACL", "SETUSER", "workers", "on", "~*", "+@all", "-time"); err != nil {
		return err
	}
	for user, want := range map[string]string{"": "finish the upgrade", "workers": "can't run this command"} {
		if _, _, err := n.Terminate(ctx); err != nil { // this also hands its groups to old nodes
			return err
		}
		if err := n.Start("--resp-trusted-listen="+addr, "--resp-trusted-networks=127.0.0.1", "--resp-trusted-user="+user); err != nil {
			return err
		}
		if err := n.Ready(ctx); err != nil {
			return err
		}
		if _, err := proctest.Call(addr, "EVAL", "return redis.call('GET', KEYS[1])", "1", "held"); err != nil && user != "" {
			return fmt.Errorf("the trusted port as %q: %w", user, err)
		}
		if _, err := proctest.Call(addr, "EVAL", "return redis.call('TIME')", "0"); err == nil || !strings.Contains(err.Error(), want) {
			return fmt.Errorf("the trusted port as %q gives %v, want %q", user, err, want)
		}
	}
	_, err = n.Call("ACL", "DELUSER", "workers")
	return err
}
