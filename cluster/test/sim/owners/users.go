package owners

import (
	"slices"
	"strings"
)

// user is an ACL user.
type user struct {
	name   string
	prefix string // of its keys
	rules  string
}

// The rules of docs/operate/users.md.
const (
	applicationRules = "~app:* ~phonon_app:* ~phonon_Update.app:* &app:* +@all -@admin -@dangerous"
	lockClientRules  = "~jobs:* +@lock +@session +@connection +exists -@admin"
	operatorRules    = "~* &* +@all"
)

// resourceRules permit a reference only by its resource, and not by the keys that derive from that.
const resourceRules = "~shop:* &shop:* +@all -@admin -@dangerous"

var (
	app      = user{name: "app", prefix: "app:", rules: applicationRules}
	shop     = user{name: "shop", prefix: "shop:", rules: resourceRules}
	jobs     = user{name: "jobs", prefix: "jobs:", rules: lockClientRules}
	operator = user{name: "operator", prefix: "operator:", rules: operatorRules}
	// auditor may send the SESSION commands, and read all keys, but write none.
	auditor = user{name: "auditor", rules: "%R~* +@read +@session +@connection"}

	// tenants are the users that open sessions. Their keys are disjoint.
	tenants = []user{app, shop, jobs}
)

// colleague returns another user with the same rules.
func (u user) colleague() user {
	u.name += "-colleague"
	return u
}

// hasAllCommands reports whether the user may also use references and transactions.
func (u user) hasAllCommands() bool { return strings.Contains(u.rules, "+@all") }

// otherTenants returns the tenants that have no access to the keys of u.
func (u user) otherTenants() []user {
	return slices.DeleteFunc(slices.Clone(tenants), func(other user) bool { return other == u })
}

const password = "secret"

// definition returns the command that creates the user.
func (u user) definition() []string {
	return append([]string{"ACL", "SETUSER", u.name, "on", ">" + password}, strings.Fields(u.rules)...)
}

// Users returns the commands that create all users. A client that finds its user missing creates it itself.
func (w *Workload) Users() (commands [][]string) {
	for _, u := range []user{app, shop, jobs, app.colleague(), shop.colleague(), jobs.colleague(), operator, auditor} {
		commands = append(commands, u.definition())
	}
	return commands
}
