//go:build unix

package deployguide

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

const guideDir = "docs/operate"

// guidePages are the pages in guideDir that make up the deployment guide.
var guidePages = []string{"deploy.md", "install.md", "load-balancer.md", "settings.md", "topology.md"}

// exampleNode is the node for which the guide shows the per-node commands.
const exampleNode = "use1-a"

// manual holds the commands of the deployment guide, by section.
type manual struct {
	create []string // commands that create the cluster's files
	start  []string // commands that start exampleNode
	status []string // commands that query exampleNode's status
	client []string // commands that connect with the clients' credentials
	add    []string // commands that create the files for an additional node
	renew  []string // commands that renew all certificates
	proxy  string   // the configuration of HAProxy
	dropIn string   // the drop-in that widens the sandbox of the unit
}

// block matches the first block of shell commands in a section.
var block = regexp.MustCompile("(?s)```sh\n(.*?)```")

// proxyBlock matches the configuration of HAProxy.
var proxyBlock = regexp.MustCompile("(?s)```\n(frontend clients\n.*?)```")

// dropInBlock matches the drop-in for the unit.
var dropInBlock = regexp.MustCompile("(?s)```ini\n(.*?)```")

// readManual extracts the commands from the guide's pages in dir.
func readManual(dir string) (m manual, err error) {
	var guide []byte
	for _, name := range guidePages {
		page, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return m, err
		}
		guide = append(guide, page...)
	}
	for heading, commands := range map[string]*[]string{
		"Generate the files":     &m.create,
		"Start the nodes":        &m.start,
		"Check the cluster":      &m.status,
		"Connect clients":        &m.client,
		"Add a node":             &m.add,
		"Renew the certificates": &m.renew,
	} {
		*commands, err = commandsIn(guide, heading)
		if err != nil {
			return m, fmt.Errorf("%s: %w", dir, err)
		}
		for _, line := range *commands {
			// The guide's steps are counted in lines, so a line must not chain commands or write a file.
			if strings.ContainsAny(line, ";&|<>") || strings.Contains(line, "yaml") {
				return m, fmt.Errorf("%s: %q is not one plain command", dir, line)
			}
		}
	}
	match := proxyBlock.FindSubmatch(guide)
	if match == nil {
		return m, fmt.Errorf("%s has no backend for HAProxy", dir)
	}
	m.proxy = string(match[1])
	match = dropInBlock.FindSubmatch(guide)
	if match == nil {
		return m, fmt.Errorf("%s has no drop-in for the unit", dir)
	}
	m.dropIn = string(match[1])
	if len(m.create) != 1 || len(m.start) > 3 {
		return m, fmt.Errorf("%s has %d cluster-wide commands and %d per node, want 1 and at most 3", dir, len(m.create), len(m.start))
	}
	return m, nil
}

// commandsIn returns the first block of shell commands under a heading.
func commandsIn(page []byte, heading string) (commands []string, err error) {
	_, section, _ := strings.Cut(string(page), "# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n##")
	match := block.FindStringSubmatch(section)
	if match == nil {
		return nil, fmt.Errorf("no section %q with shell commands", heading)
	}
	for line := range strings.Lines(strings.ReplaceAll(match[1], "\\\n", "")) {
		commands = append(commands, strings.TrimSpace(line))
	}
	return commands, nil
}

var exampleHost = regexp.MustCompile(`([a-z0-9-]+)\.example\.com`)

// nodesIn returns the nodes whose hosts are named in commands.
func nodesIn(commands []string) (nodes []string) {
	for _, match := range exampleHost.FindAllStringSubmatch(strings.Join(commands, "\n"), -1) {
		nodes = append(nodes, match[1])
	}
	return nodes
}

// forNode adapts the commands for exampleNode to another node.
func forNode(commands []string, node string) (typed []string) {
	for _, c := range commands {
		typed = append(typed, strings.ReplaceAll(c, exampleNode, node))
	}
	return typed
}
