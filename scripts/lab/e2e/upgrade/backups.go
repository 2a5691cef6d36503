package upgrade

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"phonond/scripts/harness/proctest"
)

// checkBackups takes a backup with the current phononctl through a node of each version, and checks it.
func (r *rolling) checkBackups(ctx context.Context, when string) error {
	nodes := r.cluster.Nodes()
	for _, program := range []string{r.from, r.to} {
		i := slices.IndexFunc(nodes, func(n *proctest.Node) bool { return n.Program == program })
		if i < 0 {
			continue
		}
		what := fmt.Sprintf("backup %s, through %s", when, nodes[i].ID)
		keys, err := r.checkBackup(ctx, nodes[i])
		if err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
		fmt.Printf("%d nodes: %s: %d keys restored\n", len(nodes), what, keys)
	}
	return nil
}

// checkBackup writes a key to each group, takes a backup through a node, and restores it into a new cluster. That
// must have all such keys, the counters and the lock. checkBackup returns the number of keys in the backup.
func (r *rolling) checkBackup(ctx context.Context, via *proctest.Node) (keys int, err error) {
	groups := r.topology.groups()
	for _, group := range groups {
		key := fmt.Sprintf("%s%d", prefixOf(group), len(r.markers))
		if _, err := via.Call("SET", key, key); err != nil {
			return 0, err
		}
		r.markers = append(r.markers, key)
	}
	file := filepath.Join(r.cluster.Dir(), "upgrade.backup")
	defer os.Remove(file)
	out, err := r.phononctl(ctx, via, "backup", file)
	if err != nil {
		return 0, err
	}
	var summary struct {
		Groups []struct {
			Group string
			Keys  int
		}
	}
	if err := json.Unmarshal(out, &summary); err != nil {
		return 0, err
	}
	var saved []string
	for _, g := range summary.Groups {
		keys += g.Keys
		if g.Keys > 0 {
			saved = append(saved, g.Group)
		}
	}
	if !slices.Equal(saved, groups) {
		return 0, fmt.Errorf("the backup has keys of the groups %q, want %q", saved, groups)
	}
	o := proctest.Options{Program: r.to, Regions: []proctest.Region{{Name: "restored", Nodes: 1}}}
	return keys, proctest.With(ctx, o, func(c *proctest.Cluster) error {
		return r.checkRestore(ctx, c.Nodes()[0], file)
	})
}

func (r *rolling) checkRestore(ctx context.Context, n *proctest.Node, file string) error {
	if err := n.AwaitLatestFeatures(ctx); err != nil {
		return err
	}
	// The restore skips the rules for regions that this cluster lacks.
	if _, err := r.phononctl(ctx, n, "restore", file); err != nil && !proctest.DidPart(err) {
		return err
	}
	err := runScript(n, func(s *script) {
		for _, key := range r.markers {
			s.expect(cmd("GET", key), key)
		}
	})
	return errors.Join(err, r.checkCountersAndLock(n))
}

// phononctl runs the current phononctl against a node, and returns its JSON output.
func (r *rolling) phononctl(ctx context.Context, n *proctest.Node, args ...string) ([]byte, error) {
	var stderr strings.Builder
	c := exec.CommandContext(ctx, r.ctl, append([]string{"--config", "none", "--addr", n.RESP, "-o", "json"}, args...)...)
	c.Stderr = &stderr
	out, err := c.Output()
	if err != nil {
		return out, fmt.Errorf("phononctl %s: %w\n%s", args[0], err, &stderr)
	}
	return out, nil
}
