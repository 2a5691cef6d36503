package backup

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"phonond/redisproto/errprefix"
)

const defaultUser = "default"

// user holds the ACL rules of a user, as in ACL LIST.
type user struct {
	hashes []string // each starts with #
	nopass bool
	access []string // on or off, and the permissions
}

func parseUser(rules string) (u user) {
	for word := range strings.FieldsSeq(rules) {
		switch {
		case word[0] == '#':
			u.hashes = append(u.hashes, word)
		case word == "nopass":
			u.nopass = true
		default:
			u.access = append(u.access, word)
		}
	}
	return u
}

// includes reports whether u has the permissions of o, and accepts all of its logins.
func (u user) includes(o user) bool {
	return slices.Equal(u.access, o.access) && u.nopass == o.nopass && len(without(o.hashes, u.hashes)) == 0
}

// user returns a saved user. The default user's rules may say nopass although resp.password has protected it.
func (m metadata) user(name string) user {
	u := parseUser(m.Users[name])
	if name == defaultUser && len(m.ConfiguredPasswords) > 0 {
		u.nopass = false
	}
	return u
}

// users returns the cluster's users. The default user's hashes include those of resp.password.
func (j *Job) users(ctx context.Context) (map[string]user, error) {
	v, err := j.Client.Do(ctx, "ACL", "LIST")
	users := map[string]user{}
	for _, line := range stringList(v) {
		name, rules, _ := strings.Cut(strings.TrimPrefix(line, "user "), " ")
		users[name] = parseUser(rules)
	}
	return users, err
}

// restoreUsers creates or replaces the backup's users, and deletes none.
func (j *Job) restoreUsers(ctx context.Context, m metadata, a *Applied) error {
	if len(m.Users)+len(m.ConfiguredPasswords) == 0 {
		return nil
	}

	names := slices.Sorted(maps.Keys(m.Users))
	var operator any
	present, err := j.users(ctx)
	if err == nil {
		operator, err = j.Client.Do(ctx, "ACL", "WHOAMI")
	}
	if denied(err) {
		for _, name := range names {
			a.skip("user", name, err.Error())
		}
		return nil
	} else if err != nil {
		return fmt.Errorf("users: %w", err)
	}

	for _, name := range names {
		rules, reason := rulesToRestore(name, m.user(name), present[name], operator == name)
		if reason != "" {
			a.skip("user", name, reason)
			continue
		}
		args := []any{"ACL", "SETUSER", name}
		for _, rule := range rules {
			args = append(args, rule)
		}
		_, err := j.Client.Do(ctx, args...)
		switch {
		case denied(err) || errprefix.InvalidUser.Matches(err):
			a.skip("user", name, err.Error())
		case errprefix.UsersUnconfirmed.Matches(err): // failing would shut clients out until that node is back
			a.Users++
			a.skip("confirmation", name, err.Error())
		case err != nil:
			return fmt.Errorf("user %s: %w", name, err)
		default:
			a.Users++
		}
	}
	return j.checkDefaultLogin(ctx, m, a)
}

// checkDefaultLogin records in a if clients cannot log in as the default user in the way that they did before.
func (j *Job) checkDefaultLogin(ctx context.Context, m metadata, a *Applied) error {
	switch users, err := j.users(ctx); {
	case err != nil:
		return fmt.Errorf("users: %w", err)
	case !slices.Contains(users[defaultUser].access, "on"):
	case m.user(defaultUser).nopass && !users[defaultUser].nopass:
		a.skip("password", defaultUser, "in the backup it needs no password, but this cluster requires one")
	case len(without(m.ConfiguredPasswords, users[defaultUser].hashes)) > 0:
		a.skip("password", defaultUser,
			"the old cluster had another resp.password. If clients use it, add it as a line of resp.password_file on all nodes")
	}
	return nil
}

// rulesToRestore returns the arguments of ACL SETUSER for a user, or the reason to skip it. saved is the user in the
// backup, and present the one in the cluster.
//
// isOperator marks the user who runs the restore, and must not be locked out halfway. That user loses no password and
// no permission. It gains the saved passwords only if its permissions are the same as in the backup, so that an old
// password gives no more access than it did.
func rulesToRestore(name string, saved, present user, isOperator bool) (rules []string, reason string) {
	const own = "it runs this restore, and could be locked out. In the backup it has "
	switch {
	case !isOperator:
		rules = slices.Concat([]string{"reset"}, saved.hashes, saved.access)
		if saved.nopass && (name != defaultUser || present.nopass) { // a cluster that requires a password keeps doing so
			rules = append(rules, "nopass")
		}
		return rules, ""
	case !slices.Equal(saved.access, present.access):
		return nil, own + "the rules: " + strings.Join(saved.access, " ")
	case present.nopass && len(saved.hashes) > 0:
		return nil, own + "a password, but here it needs none"
	case saved.nopass && !present.nopass && name != defaultUser:
		return nil, "it runs this restore, and keeps its password. In the backup it needs none"
	}
	return saved.hashes, ""
}

// without returns the elements of list that are not in other.
func without(list, other []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(s string) bool { return slices.Contains(other, s) })
}
