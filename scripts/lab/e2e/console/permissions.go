//go:build unix

package console

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"

	"phonond/scripts/harness/proctest"
)

// permissions lists the commands that a user must be allowed for each page and action, as documented in the
// manual. Entries with a form are actions.
var permissions = []struct{ path, form, commands string }{
	{
		"/", "",
		"phonon.status phonon.members phonon.groups phonon.regions phonon.history phonon.place|list phonon.mirror|status lock.stats lock.deadlocks ref.list ref.pending",
	},
	{"/node?name=east-1", "", "phonon.status phonon.members phonon.groups phonon.history"},
	{"/group?name=east", "", "phonon.groups"},
	{"/hour", "", "phonon.history"},
	{"/hour.json", "", "phonon.history"},
	{"/charts.json", "", "phonon.history"},
	{"/leave?name=east-1", "", "phonon.status phonon.node|leave"},
	{"/moves", "", "phonon.place|list phonon.status"},
	{"/locks", "", "lock.top lock.deadlocks"},
	{"/locks?match=job", "", "lock.list lock.top"},
	{"/lock?key=job%3A7", "", "lock.info lock.audit"},
	{"/holder?name=worker-3", "", "lock.top session.list ref.held"},
	{"/sessions", "", "session.list"},
	{"/references", "", "ref.list ref.pending"},
	{"/resource?name=totals", "", "ref.info"},
	{"/records", "", "ref.records"},
	{"/record?name=totals&generation=1", "", "ref.inspect"},
	{"/lock", "key=job%3A7&token=1&reason=a+test", "lock.force"},
	{"/group", "name=nothing&node=east-1", "phonon.transfer-leader"},
	{"/node", "name=nothing", "phonon.groups phonon.transfer-leader"},
	{"/leave", "name=nothing", "phonon.node|leave"},
	{"/leave", "name=nothing&do=remove", "phonon.node|remove"},
	{"/record", "name=nothing&generation=1", "ref.drop"},
	{"/moves", "of=keys&do=go+on", "phonon.place|resume"},
	{"/moves", "of=replicas&do=go+on", "phonon.node|resume"},
}

// checkPermissions requests each page and action as two users: one with exactly the listed permissions, who
// must be accepted, and one without any, who must get NOPERM.
func checkPermissions(console site) error {
	admin, err := console.Dial()
	if err != nil {
		return err
	}
	defer admin.Close()
	var errs []error
	for i, r := range permissions {
		for _, may := range []bool{true, false} {
			user := fmt.Sprintf("reader-%d-%t", i, may)
			rule := []string{"ACL", "SETUSER", user, "on", ">" + guestPassword, "~*", "&*", "+ping"}
			if may {
				for c := range strings.FieldsSeq(r.commands) {
					rule = append(rule, "+"+c)
				}
			}
			if _, err := admin.Must(rule...); err != nil {
				return err
			}
			said, err := console.request(r.path, r.form, user, guestPassword)
			if err != nil {
				return err
			}
			if refused := strings.Contains(said, "NOPERM"); refused == may {
				errs = append(errs, fmt.Errorf("%s %s: unexpected response for a user with permissions %q: %.300s",
					r.path, r.form, strings.Join(rule[8:], " "), said))
			}
		}
	}
	return errors.Join(errs...)
}

// addRoles creates users with the rules that the manual recommends, and a viewer who may read only app:*.
func addRoles(node *proctest.Node) error {
	manual, err := os.ReadFile("docs/operate/users.md")
	if err != nil {
		return err
	}
	for _, user := range []struct{ name, role, more string }{
		{name: "app", role: "an application"},
		{name: "prometheus", role: "Prometheus"},
		{name: "viewer", role: "a viewer of the console"},
		{name: "app-viewer", role: "a viewer of the console", more: "resetkeys %R~app:* +info +debug"},
	} {
		row := regexp.MustCompile(`\| ` + user.role + " \\| `on >PASSWORD (.*)`").FindSubmatch(manual)
		if row == nil {
			return fmt.Errorf("the manual has no rules for %s", user.role)
		}
		rules := strings.Fields(strings.ReplaceAll(string(row[1]), `\|`, "|") + " " + user.more)
		if _, err := node.Call(append([]string{"ACL", "SETUSER", user.name, "on", ">" + guestPassword}, rules...)...); err != nil {
			return err
		}
	}
	return nil
}
