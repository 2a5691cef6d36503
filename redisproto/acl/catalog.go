// Package acl parses, prints and evaluates Redis ACL rules: which commands a user may run, on which keys and
// channels. Package redisproto enforces them; acl knows nothing of clients or of where users are stored.
package acl

import (
	"cmp"
	"slices"
	"strings"
)

// Command is a command as ACL rules see it.
type Command struct {
	Name       string // lower case; a subcommand is "client|list"
	Categories []string
}

// Catalog indexes the commands and categories of a server.
type Catalog struct {
	ids        map[string]int // command ids by command name
	commands   []Command      // the commands, indexed by id
	categories map[string]set
	absent     func(name string) bool
}

// NewCatalog returns a catalog of commands. Rules may also name empty categories, and commands for which absent
// returns true; such rules are kept but have no effect.
func NewCatalog(commands []Command, categories []string, absent func(name string) bool) *Catalog {
	c := &Catalog{ids: map[string]int{}, commands: slices.Clone(commands), categories: map[string]set{}, absent: absent}
	slices.SortFunc(c.commands, func(a, b Command) int { return cmp.Compare(a.Name, b.Name) })
	for _, name := range categories {
		c.categories[name] = c.none()
	}
	for id, command := range c.commands {
		c.ids[command.Name] = id
		for _, name := range command.Categories {
			if c.categories[name] == nil {
				c.categories[name] = c.none()
			}
			c.categories[name].put(id, true)
		}
	}
	return c
}

// ID returns the id of the named command, for use in [Call].
func (c *Catalog) ID(name string) int { return c.ids[name] }

// Category returns the names of the commands in a category, sorted. It returns false if there is no such category.
func (c *Catalog) Category(name string) (commands []string, ok bool) {
	members, ok := c.categories[name]
	for id, command := range c.commands {
		if ok && members.has(id) {
			commands = append(commands, command.Name)
		}
	}
	return commands, ok
}

// named returns the commands that name refers to in a rule: a "@category", or a command with its subcommands.
// It returns false if the name is unknown.
func (c *Catalog) named(name string) (set, bool) {
	if category, ok := strings.CutPrefix(name, "@"); ok {
		members, ok := c.categories[category]
		return members, ok
	}
	members := c.none()
	known := false
	for id, command := range c.commands {
		if command.Name == name || strings.HasPrefix(command.Name, name+"|") {
			members.put(id, true)
			known = true
		}
	}
	parent, _, _ := strings.Cut(name, "|")
	return members, known || c.absent(name) || c.absent(parent)
}

func (c *Catalog) none() set { return make(set, (len(c.commands)+63)/64) }

// set is a set of commands by their ids.
type set []uint64

func (s set) has(id int) bool { return s[id/64]&(1<<(id%64)) != 0 }

func (s set) put(id int, in bool) {
	s[id/64] &^= 1 << (id % 64)
	if in {
		s[id/64] |= 1 << (id % 64)
	}
}
