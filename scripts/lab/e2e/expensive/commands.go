package expensive

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"

	"phonond/redisproto/resp"
)

// clientCommand is a command or subcommand that a node offers.
type clientCommand struct {
	name         string // as in [command.Spec]
	group        string
	syntax       element
	placeholders map[string][]string // see the variable [placeholders]
}

// disruptive matches the commands that are left out, because it is their purpose to stop, reconfigure or replace what
// other clients rely on. They are for operators.
var disruptive = regexp.MustCompile(`^(shutdown|debug|replicaof|slaveof|client\|(kill|pause)|` +
	`config\|set|acl\|(setuser|deluser)|` +
	`phonon\.(backup|clock|import|mirror|node|place|raise-tokens|recover|region|restore|transfer-leader|upgrade))(\||$)`)

// refusals holds the error of each command that cannot succeed on a new connection to the test's cluster, whatever its
// arguments.
var refusals = map[string]string{
	"acl|load":       "no ACL file",
	"agg.begin":      "UNCONFIRMED",
	"agg.differs":    "UNCONFIRMED",
	"agg.forget":     "BUSY",
	"agg.position":   "UNCONFIRMED",
	"agg.sample":     "UNCONFIRMED",
	"agg.sources":    "UNCONFIRMED",
	"bgsave":         "no RDB file",
	"client|caching": "tracking mode",
	"cluster|nodes":  "cluster support disabled",
	"config|rewrite": "without a config file",
	"discard":        "without MULTI",
	"exec":           "without MULTI",
	"function|kill":  "NOTBUSY",
	"latency|graph":  "No samples",
	"module|load":    "no modules",
	"module|loadex":  "no modules",
	"module|unload":  "no modules",
	"save":           "no RDB file",
	"script|kill":    "NOTBUSY",
}

// accepted reports whether a reply shows that an input has passed the command's argument checks.
func (c *clientCommand) accepted(reply resp.Value) bool {
	refusal, refused := refusals[c.name]
	return !reply.IsError() || refused && strings.Contains(reply.Str, refusal)
}

// referenceRow matches the name and the syntax of a command in the reference.
var referenceRow = regexp.MustCompile("(?m)^\\| `([A-Z][^`]*)` \\|")

// listCommands returns the commands in a reply to COMMAND DOCS. That lacks their syntax, so it comes from the file
// reference, which is generated from the same tables.
func listCommands(docs resp.Value, reference string) (list []*clientCommand, _ error) {
	page, err := os.ReadFile(reference)
	if err != nil {
		return nil, err
	}
	rows := referenceRow.FindAllStringSubmatch(strings.ReplaceAll(string(page), `\|`, "|"), -1)
	for name, group := range leaves(docs) {
		if disruptive.MatchString(name) {
			continue
		}
		words := strings.ToUpper(strings.ReplaceAll(name, "|", " ")) + " "
		i := slices.IndexFunc(rows, func(row []string) bool { return strings.HasPrefix(row[1]+" ", words) })
		if i < 0 {
			return nil, fmt.Errorf("%s lacks the command %s: run make gen", reference, name)
		}
		syntax := parseSyntax(strings.TrimPrefix(rows[i][1]+" ", words))
		list = append(list, &clientCommand{name: name, group: group, syntax: syntax, placeholders: placeholders})
	}
	slices.SortFunc(list, func(a, b *clientCommand) int { return strings.Compare(a.name, b.name) })
	return list, nil
}

// leaves returns the group of each command in a reply to COMMAND DOCS, with subcommands in place of their containers.
func leaves(docs resp.Value) (groups map[string]string) {
	groups = map[string]string{}
	for pair := range slices.Chunk(docs.Elems, 2) {
		if subcommands := pair[1].Field("subcommands"); len(subcommands.Elems) > 0 {
			maps.Copy(groups, leaves(subcommands))
		} else {
			groups[pair[0].Str] = pair[1].Field("group").Str
		}
	}
	return groups
}
