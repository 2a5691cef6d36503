//go:build unix

package deploy

import (
	"fmt"
	"os"
	"regexp"
	"strings"
)

// exampleNode is the node for which the manual shows the commands that every node needs.
const exampleNode = "use1-a"

// manual has the commands of docs/deploy.md.
type manual struct {
	create []string // make the files of the cluster
	start  []string // start exampleNode
	status []string // ask exampleNode
	client []string // use the directory for clients
	add    []string // make the files of one more node
	renew  []string // renew all certificates
}

// block matches the first block of shell commands in a section.
var block = regexp.MustCompile("(?s)```sh\n(.*?)```")

// readManual takes the commands from the sections of a page.
func readManual(path string) (m manual, err error) {
	page, err := os.ReadFile(path)
	if err != nil {
		return m, err
	}
	for heading, commands := range map[string]*[]string{
		"Make the files": &m.create, "Start the nodes": &m.start, "Check the cluster": &m.status, "Give clients their files": &m.client,
		"Add a node": &m.add, "Renew the certificates": &m.renew,
	} {
		_, section, _ := strings.Cut(string(page), "# "+heading+"\n")
		section, _, _ = strings.Cut(section, "\n##")
		match := block.FindStringSubmatch(section)
		if match == nil {
			return m, fmt.Errorf("%s has no section %q with shell commands", path, heading)
		}
		for line := range strings.Lines(strings.ReplaceAll(match[1], "\\\n", "")) {
			line = strings.TrimSpace(line)
			// A line counts as one command, so it must not hide several, or write a file.
			if strings.ContainsAny(line, ";&|<>") || strings.Contains(line, "yaml") {
				return m, fmt.Errorf("%s: %q is not one plain command", path, line)
			}
			*commands = append(*commands, line)
		}
	}
	if len(m.create) != 1 || len(m.start) > 3 {
		return m, fmt.Errorf("%s needs %d commands in all and %d for each node, instead of 1 and at most 3", path, len(m.create), len(m.start))
	}
	return m, nil
}

var exampleHost = regexp.MustCompile(`([a-z0-9-]+)\.example\.com`)

// nodesIn returns the nodes whose hosts are named in commands.
func nodesIn(commands []string) (nodes []string) {
	for _, match := range exampleHost.FindAllStringSubmatch(strings.Join(commands, "\n"), -1) {
		nodes = append(nodes, match[1])
	}
	return nodes
}

// forNode returns the commands for exampleNode as a reader types them for another node.
func forNode(commands []string, node string) (typed []string) {
	for _, c := range commands {
		typed = append(typed, strings.ReplaceAll(c, exampleNode, node))
	}
	return typed
}
