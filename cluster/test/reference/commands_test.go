package reference

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"phonond/cluster/internal/commands/admin"
	"phonond/cluster/internal/commands/backup"
	"phonond/cluster/internal/commands/info"
	"phonond/cluster/internal/commands/lockquery"
	"phonond/cluster/internal/commands/scripting"
	"phonond/fsm"
	"phonond/redisproto"
	"phonond/redisproto/command"
	"phonond/scripts/harness/knowndiffs"
)

var update = flag.Bool("update", false, "regenerate commands.md and metrics.md")

// TestCommandsPageIsUpToDate compares commands.md with the command specs, or regenerates it with -update. The specs
// of connection and session commands, and the built-in lock scripts, are parsed from the source.
func TestCommandsPageIsUpToDate(t *testing.T) {
	want := commands(t)
	if *update {
		if err := os.WriteFile("reference/commands.md", []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile("reference/commands.md")
	if err != nil {
		t.Fatal(err)
	}
	if string(got) != want {
		t.Error("docs/reference/commands.md is out of date: run make gen")
	}
}

// section is a command group and its heading.
type section struct{ group, title string }

// own lists the sections of phonond's own commands, which come first on the page.
var own = []section{{"lock", "Locks and semaphores"}, {"session", "Sessions"}, {"aggregator", "Aggregators"}, {"reference", "References"}}

// sections lists the remaining sections, in page order.
var sections = []section{
	{"string", "Strings"}, {"bitmap", "Bitmaps"}, {"hyperloglog", "HyperLogLogs"}, {"hash", "Hashes"}, {"list", "Lists"}, {"set", "Sets"},
	{"sorted-set", "Sorted sets"}, {"geo", "Geospatial"}, {"stream", "Streams"},
	{"generic", "Keys"}, {"scripting", "Scripts"},
	{"transactions", "Transactions"}, {"pubsub", "Pub/Sub"}, {"connection", "Connections"}, {"server", "Server"}, {"cluster", "Cluster"},
}

// specFiles lists the files in redisproto that declare command specs, with the group of their commands.
var specFiles = []struct{ name, group string }{
	{"cmd_connection.go", "connection"}, {"cmd_transaction.go", "transactions"}, {"cmd_pubsub.go", "pubsub"},
	{"cmd_server.go", "server"}, {"cmd_acl.go", "server"}, {"cmd_persistence.go", "server"}, {"conn_localread.go", "connection"},
}

func commands(t *testing.T) string {
	byGroup := map[string][]command.Spec{}
	containers := map[string]string{} // maps each container command to its group
	add := func(s command.Spec) {
		if container, _, ok := strings.Cut(s.Name, "|"); ok {
			if group := containers[container]; group != "" {
				s.Group = group
			}
			containers[container] = s.Group
		}
		byGroup[s.Group] = append(byGroup[s.Group], s)
	}
	for _, s := range fsm.DataCommands().Specs() {
		switch {
		case s.Has(command.Internal):
		case len(s.Subcommands) == 0:
			add(*s)
		default:
			for _, sub := range s.Subcommands {
				add(*sub)
			}
		}
	}
	for _, file := range specFiles {
		for _, r := range rows(t, "../redisproto/"+file.name, []string{"newCommand", "earlyCommand"}, 8) {
			s := command.Spec{Name: r[0], Group: file.group, Since: r[4], Complexity: r[5], Syntax: r[6], Summary: r[7]}
			if strings.HasPrefix(s.Name, "config|") {
				s.Group = "server"
			}
			add(s)
		}
	}
	for _, c := range slices.Concat(new(admin.Commands).All(), new(backup.Commands).All(), new(info.Commands).All(),
		new(lockquery.Commands).All(), []redisproto.Command{new(scripting.Commands).Command()}) {
		for _, sub := range c.Subs {
			sub.Group = c.Group
			add(sub.Spec)
		}
		if c.Subs == nil {
			add(c.Spec)
		}
	}
	for _, r := range rows(t, "../cluster/internal/route/sessionlease/commands.go", []string{"row"}, 6) {
		add(command.Spec{Name: "session." + r[0], Group: "session", Complexity: r[2], Syntax: r[3], Summary: r[4]})
	}
	for container, group := range containers { // the server adds HELP to containers that lack it
		help := command.Spec{Name: container + "|help", Since: "5.0.0", Complexity: "O(1)", Summary: "Shows the subcommands."}
		if strings.Contains(container, ".") { // not a Redis command
			help.Since = ""
		}
		if !slices.ContainsFunc(byGroup[group], func(s command.Spec) bool { return s.Name == help.Name }) {
			help.Group = group
			add(help)
		}
	}

	var b strings.Builder
	prose := prose(t)
	b.WriteString("# Commands\n\n<!-- Generated from the command specs and commands.txt: make gen -->\n\n" + prose["intro"])
	list := func(group string) []command.Spec {
		list := byGroup[group]
		if len(list) == 0 {
			t.Errorf("group %s has no commands", group)
		}
		slices.SortFunc(list, func(a, b command.Spec) int { return strings.Compare(a.Name, b.Name) })
		for _, s := range list {
			if s.Complexity == "" {
				t.Errorf("command %s has no complexity", s.Name)
			}
		}
		return list
	}
	for _, section := range own {
		fmt.Fprintf(&b, "\n## %s\n\n| command | [complexity](#how-to-read-the-lists) | |\n|---|---|---|\n", section.title)
		for _, s := range list(section.group) {
			if s.Since != "" {
				t.Errorf("%s has a Redis version, but group %s is for phonond's own commands", s.Name, section.group)
			}
			fmt.Fprintf(&b, "| %s | %s | %s |\n", syntax(s), s.Complexity, s.Summary)
		}
		b.WriteString("\n" + prose[section.group])
	}
	missing(&b, prose["unsupported"])
	differences(&b, prose["differences"])
	var scattered []string
	for _, list := range byGroup {
		for _, s := range list {
			if s.Scatter != command.OneGroup {
				scattered = append(scattered, name(s))
			}
		}
	}
	slices.Sort(scattered)
	fmt.Fprintf(&b, "\n## Commands with several keys\n\n%s%s.\n", prose["several keys"], strings.Join(scattered, ", "))
	b.WriteString("\n## How to read the lists\n\n" + prose["lists"])
	for _, section := range sections {
		fmt.Fprintf(&b, "\n## %s\n\n| command | since | complexity | status | |\n|---|---|---|---|---|\n", section.title)
		for _, s := range list(section.group) {
			fmt.Fprintf(&b, "| %s | %s | %s | %s | %s |\n", syntax(s), s.Since, s.Complexity, status(s), s.Summary)
		}
		if text := prose[section.group]; text != "" {
			b.WriteString("\n" + text)
		}
		if section.group == "scripting" {
			lockScripts(t, &b)
		}
	}
	for _, section := range slices.Concat(own, sections) {
		delete(byGroup, section.group)
	}
	for group := range byGroup {
		t.Errorf("commands of group %q are in no section", group)
	}
	return b.String()
}

// syntax formats a command and its arguments for a table cell.
func syntax(s command.Spec) string {
	text := strings.TrimSpace(strings.Trim(name(s), "`") + " " + s.Syntax)
	return "`" + strings.ReplaceAll(text, "|", `\|`) + "`"
}

// status returns a command's compatibility with Redis 7.0, or "" if it is identical.
func status(s command.Spec) string {
	switch {
	case s.Since == "":
		return "own"
	case later(s.Since):
		return "later"
	}
	var numbers []string
	for i, d := range knowndiffs.Table {
		if slices.Contains(d.Commands, s.Name) {
			numbers = append(numbers, strconv.Itoa(i+1))
		}
	}
	if numbers == nil {
		return ""
	}
	return "[differs](#differences): " + strings.Join(numbers, ", ")
}

// later reports whether a version, such as 8.4.0, is later than 7.0.
func later(version string) bool {
	var major, minor int
	fmt.Sscanf(version, "%d.%d", &major, &minor)
	return major > 7 || major == 7 && minor > 0
}

// missing writes the section on unsupported Redis 7.0 commands.
func missing(b *strings.Builder, prose string) {
	b.WriteString("\n## Unsupported commands\n\n" + prose + "\n| kind | commands | why |\n|---|---|---|\n")
	for _, a := range command.Missing {
		fmt.Fprintf(b, "| %s | %s | %s |\n", a.Kind, names(a.Commands), a.Why)
	}
}

// differences writes the section on differences from Redis 7.0.
func differences(b *strings.Builder, prose string) {
	b.WriteString("\n## Differences\n\n" + prose + "\n| | commands | what differs | why |\n|--:|---|---|---|\n")
	for i, d := range knowndiffs.Table {
		fmt.Fprintf(b, "| %d | %s | %s | %s |\n", i+1, names(d.Commands), d.What, d.Why)
	}
}

// prose returns the parts of commands.txt by name.
func prose(t *testing.T) map[string]string {
	parts := map[string]string{}
	for _, part := range strings.Split(read(t, "../cluster/test/reference/commands.txt"), "\n-- ")[1:] {
		name, body, _ := strings.Cut(part, " --\n")
		parts[name] = strings.TrimSpace(body) + "\n"
	}
	return parts
}

// names formats a list of command names with [name].
func names(list []string) string {
	var written []string
	for _, n := range list {
		written = append(written, name(command.Spec{Name: n}))
	}
	return strings.Join(written, ", ")
}

// name formats a command's name as Markdown code: "client|id" becomes `CLIENT ID`.
func name(s command.Spec) string {
	return "`" + strings.ToUpper(strings.ReplaceAll(s.Name, "|", " ")) + "`"
}

func lockScripts(t *testing.T, b *strings.Builder) {
	b.WriteString("\n| script | SHA1 |\n|---|---|\n")
	list := rows(t, "../fsm/coord_lock_script.go", []string{"lockScript"}, 4)
	slices.SortFunc(list, func(a, b []string) int { return strings.Compare(a[1], b[1]) })
	for _, r := range list {
		fmt.Fprintf(b, "| %s | `%s` |\n", r[1], r[0])
	}
}

// rows returns the arguments of each call or composite literal in the file at path that has one of names and n
// arguments. Arguments other than string literals are returned as "".
func rows(t *testing.T, path string, names []string, n int) (rows [][]string) {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	ast.Inspect(file, func(node ast.Node) bool {
		var of ast.Expr
		var args []ast.Expr
		switch node := node.(type) {
		case *ast.CallExpr:
			of, args = node.Fun, node.Args
		case *ast.CompositeLit:
			of, args = node.Type, node.Elts
		}
		id, ok := of.(*ast.Ident)
		if !ok || len(args) != n || !slices.Contains(names, id.Name) {
			return true
		}
		row := make([]string, n)
		for i, a := range args {
			if field, ok := a.(*ast.KeyValueExpr); ok {
				a = field.Value
			}
			if lit, ok := a.(*ast.BasicLit); ok && lit.Kind == token.STRING {
				row[i], err = strconv.Unquote(lit.Value)
				if err != nil {
					t.Fatal(err)
				}
			}
		}
		if row[0] != "" {
			rows = append(rows, row)
		}
		return true
	})
	if len(rows) == 0 {
		t.Fatalf("%s has no %v with %d arguments", path, names, n)
	}
	return rows
}
