package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
)

// generatedNode matches the start of a phonond.yaml that "phonond init" has written, up to the node's id. Other files
// prove nothing: a flag or variable may give the node another id.
var generatedNode = regexp.MustCompile(`\A# Do not edit: "phonond init.*\nnode: "([^"\\]+)"\n`)

// checkNodeIsMember fails if dir has the files of a node that is not in the cluster. Its machine would go on copying
// the data, and could take the night's turn from the nodes. When in doubt, it lets the backup go ahead.
func (a *app) checkNodeIsMember(ctx context.Context, dir string) error {
	text, _ := os.ReadFile(filepath.Join(dir, "phonond.yaml"))
	found := generatedNode.FindSubmatch(text)
	if found == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	s, err := a.client.Admin().Status(ctx)
	listsAll := err == nil && s.Nodes > 0 && len(s.NodeStates) == s.Nodes
	if !listsAll || s.StateOf(string(found[1])) != "" {
		return nil
	}
	return fmt.Errorf("no backup was made: this machine's node %s is not a member of the cluster; "+
		"if it was removed, run \"systemctl disable --now phonond-backup.timer\"", found[1])
}
