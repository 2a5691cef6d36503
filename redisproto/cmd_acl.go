package redisproto

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"maps"
	"slices"
	"strings"

	"phonond/redisproto/acl"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
)

func aclCommands() Command {
	return Command{
		Spec: container("acl", -2, "server", "6.0.0", "Manages users and their permissions."),
		Subs: []Command{
			newCommand("acl|setuser", -3, clientOnly|command.Admin, aclSetUser, "6.0.0", "O(N)",
				"username [rule [rule ...]]",
				"Creates or changes a user, on all nodes.").
				ShowArgs().redacting(redactSetUser),
			newCommand("acl|deluser", -3, clientOnly|command.Admin, aclDelUser, "6.0.0", "O(N)",
				"username [username ...]",
				"Deletes users on all nodes, and closes their connections.").
				ShowArgs().redacting(redactUser),
			newCommand("acl|getuser", 3, clientOnly|command.Admin, aclGetUser, "6.0.0", "O(N)", "username",
				"Shows the permissions of a user.").
				redacting(redactUser).Unaudited(),
			newCommand("acl|list", 2, clientOnly|command.Admin, aclList, "6.0.0", "O(N)", "",
				"Shows the rules of all users.").
				Unaudited(),
			newCommand("acl|users", 2, clientOnly|command.Admin, aclUsers, "6.0.0", "O(N)", "",
				"Lists the names of the users.").
				Unaudited(),
			newCommand("acl|log", -2, clientOnly|command.Admin, aclLog, "6.0.0", "O(N)", "[count|RESET]",
				"Lists the logins and commands that this node has denied.").
				AuditIf(resetsLog).ShowArgs(),
			newCommand("acl|dryrun", -4, clientOnly|command.Admin, aclDryRun, "7.0.0", "O(1)",
				"username command [arg [arg ...]]",
				"Checks whether a user may execute a command, without executing it.").
				redacting(redactDryRun).Unaudited(),
			newCommand("acl|load", 2, clientOnly|command.Admin, aclLoad, "6.0.0", "O(1)", "",
				"Always fails: users are stored in the cluster, not in a file."),
			newCommand("acl|save", 2, clientOnly|command.Admin, replyOK, "6.0.0", "O(1)", "",
				"Does nothing: users are stored in the cluster, not in a file.").
				Unaudited(),
			categories(newCommand("acl|whoami", 2, clientOnly, aclWhoAmI, "6.0.0", "O(1)", "",
				"Returns the user of this connection.")),
			categories(newCommand("acl|cat", -2, clientOnly, aclCat, "6.0.0", "O(1)", "[category]",
				"Lists the ACL categories, or the commands in one.")),
			categories(newCommand("acl|genpass", -2, clientOnly, aclGenPass, "6.0.0", "O(1)", "[bits]",
				"Generates a random password.")),
		},
	}
}

// ACL SETUSER username [rule [rule ...]]
func aclSetUser(c *Client, args [][]byte) resp.Value {
	name := string(args[2])
	if err := acl.CheckName(name); err != nil {
		return resp.Err("ERR " + err.Error())
	}
	words := make([]string, 0, len(args)-3)
	for _, arg := range args[3:] {
		words = append(words, string(arg))
	}
	rules, err := acl.Join(words)
	if err != nil {
		return resp.Err("ERR " + resp.OneLine(err.Error()))
	}
	if c.srv.users.hasConfiguredPassword(name) && slices.ContainsFunc(rules, func(r string) bool {
		return strings.EqualFold(r, "nopass")
	}) {
		return resp.Err("ERR cannot set nopass on the default user while resp.password is configured: remove resp.password first")
	}
	us := &c.srv.users
	revokes := false
	reply := c.srv.changeUsers(c.ctx, func(users map[string]string) (confirm bool, err error) {
		before, u := us.stored(users, name), us.stored(users, name)
		for _, rule := range rules {
			if err := u.Apply(rule); err != nil {
				return false, err
			}
		}
		users[name] = u.String()

		_, pending := us.revoking.Load(name)
		repeated := before.Includes(u) && (pending || us.onlyRevoke(rules))
		before.NoPassword = before.NoPassword && !us.hasConfiguredPassword(name) // resp.password overrides nopass
		revokes = !u.Includes(before) || repeated
		return revokes, nil
	})
	switch {
	case revokes && reply.HasPrefix("TIMEOUT"):
		us.revoking.Store(name, nil)
	case revokes && !reply.IsError():
		us.revoking.Delete(name)
	}
	return reply
}

// stored returns a copy of a user in the cluster's rules, or a new user.
func (us *users) stored(rules map[string]string, name string) *acl.User {
	switch text, ok := rules[name]; {
	case ok:
		return us.parse(name, text)
	case name == defaultUser:
		return us.parse(name, acl.Default)
	}
	return us.catalog.New(name)
}

// onlyRevoke reports whether there are rules, and they grant nothing.
func (us *users) onlyRevoke(rules []string) bool {
	u := us.catalog.New("")
	for _, rule := range rules {
		_ = u.Apply(rule) // u lacks a password that the rule removes
	}
	return len(rules) > 0 && us.catalog.New("").Includes(u)
}

// changeUsers applies change to the cluster's ACL rules. It rejects a change that would leave no user able to
// run ACL SETUSER. A revocation fails unless every node confirms it, because the caller takes a reply to mean that the
// access has ended.
func (s *Server) changeUsers(ctx context.Context, change UsersChange) resp.Value {
	unconfirmed, err := s.backend.ChangeUsers(ctx, func(users map[string]string) (confirm bool, err error) {
		before := maps.Clone(users)
		confirm, err = change(users)
		if err == nil && s.hasAdmin(before) && !s.hasAdmin(users) {
			err = errNoAdmin
		}
		return confirm, err
	})
	var rule *acl.Error
	switch {
	case errors.As(err, &rule) && strings.IndexAny(rule.Rule, "#!") == 0: // as in Redis, the error echoes the password hash
		return resp.Err("ERR Error in ACL SETUSER modifier " + quoted([]byte(rule.Rule)) + ": " + rule.Err.Error())
	case rule != nil:
		return resp.Err("ERR Error in ACL SETUSER modifier " + resp.OneLine(rule.Error()))
	case err != nil:
		return resp.Failure(err)
	case len(unconfirmed) > 0:
		return resp.Err("TIMEOUT the users are changed, but node " + strings.Join(unconfirmed, ", ") +
			" has not confirmed it, and may accept the old passwords and permissions until it is back; " +
			"make sure that it is stopped, or retry when it is back")
	}
	return resp.OK
}

var errNoAdmin = errors.New("this change would leave no user able to run ACL SETUSER: grant it to another enabled user first")

// hasAdmin reports whether some user can log in and run ACL SETUSER.
func (s *Server) hasAdmin(rules map[string]string) bool {
	setUser, _ := s.table.find([][]byte{[]byte("acl"), []byte("setuser")})
	may := func(name, rules string) bool {
		u := s.users.parse(name, rules)
		why, _ := s.table.check(u, setUser, nil)
		if why != acl.Allowed || !u.On {
			return false
		}
		return u.NoPassword || len(u.Passwords) > 0 || s.users.hasConfiguredPassword(name)
	}
	// A default user without stored rules is unrestricted.
	if _, ok := rules[defaultUser]; !ok {
		return true
	}
	for name, text := range rules {
		if may(name, text) {
			return true
		}
	}
	return false
}

// ParseUsers converts the lines of an ACL file to stored rules, with passwords hashed. It fails if a rule is
// invalid or no user could run ACL SETUSER.
func (s *Server) ParseUsers(lines []acl.Line) (map[string]string, error) {
	users := map[string]string{}
	for _, line := range lines {
		u, err := s.users.catalog.UserOf(line)
		if err != nil {
			return nil, err
		}
		users[line.User] = u.String()
	}
	if !s.hasAdmin(users) {
		return nil, errors.New("none of these users can log in and execute ACL SETUSER: add one that can, or the users could never be changed")
	}
	return users, nil
}

// UsersBeyond returns the sorted names of the enabled users whose stored rules may accept a login or a call that their
// rules in limit do not.
func (s *Server) UsersBeyond(rules, limit map[string]string) (names []string) {
	all := map[string]string{defaultUser: acl.Default}
	allowed := maps.Clone(all)
	maps.Copy(all, rules)
	maps.Copy(allowed, limit)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if u := s.users.parse(name, all[name]); u.On && !s.users.parse(name, allowed[name]).Includes(u) {
			names = append(names, name)
		}
	}
	return names
}

// ACL DELUSER username [username ...]
func aclDelUser(c *Client, args [][]byte) resp.Value {
	deleted := 0
	self := false
	for _, name := range args[2:] {
		if string(name) == defaultUser {
			return resp.Err("ERR The 'default' user cannot be removed")
		}
		self = self || string(name) == c.User()
	}
	c.account.deletingSelf.Store(self)
	reply := c.srv.changeUsers(c.ctx, func(users map[string]string) (confirm bool, _ error) {
		// The backend may call this function more than once.
		deleted = 0
		for _, name := range args[2:] {
			if _, ok := users[string(name)]; ok {
				delete(users, string(name))
				deleted++
			}
		}
		return true, nil // even if nothing is deleted, because this may repeat an unconfirmed command
	})
	if reply.IsError() {
		c.account.deletingSelf.Store(false)
		c.quit = c.srv.users.named(c.User()) == nil // the client's own user may have been deleted despite the error
		return reply
	}
	c.quit = c.quit || self
	return resp.Int(deleted)
}

// ACL GETUSER username
func aclGetUser(c *Client, args [][]byte) resp.Value {
	u := c.srv.users.named(string(args[2]))
	if u == nil {
		return resp.Null
	}
	flags := []resp.Value{resp.Str("off")}
	if u.On {
		flags[0] = resp.Str("on")
	}
	if u.NoPassword {
		flags = append(flags, resp.Str("nopass"))
	}
	describe := func(r acl.Permissions) []resp.Value {
		return []resp.Value{
			resp.Str("commands"), resp.Str(r.Commands),
			resp.Str("keys"), resp.Str(r.Keys),
			resp.Str("channels"), resp.Str(r.Channels),
		}
	}
	perms := u.Permissions()
	var selectors []resp.Value
	for _, r := range perms[1:] {
		selectors = append(selectors, resp.Pairs(describe(r)...))
	}
	fields := []resp.Value{
		resp.Str("flags"), {Kind: resp.Set, Elems: flags},
		resp.Str("passwords"), resp.Strs(u.Passwords...),
	}
	fields = append(fields, describe(perms[0])...)
	return resp.Pairs(append(fields, resp.Str("selectors"), resp.List(selectors...))...)
}

// ACL LIST
func aclList(c *Client, _ [][]byte) resp.Value {
	var lines []string
	byName := c.srv.users.current.Load().byName
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		lines = append(lines, "user "+name+" "+byName[name].String())
	}
	return resp.Strs(lines...)
}

// ACL USERS
func aclUsers(c *Client, _ [][]byte) resp.Value {
	return resp.Strs(slices.Sorted(maps.Keys(c.srv.users.current.Load().byName))...)
}

// ACL DRYRUN username command [arg [arg ...]]
func aclDryRun(c *Client, args [][]byte) resp.Value {
	u := c.srv.users.named(string(args[2]))
	e, ok := c.srv.table.find(args[3:])
	switch {
	case u == nil:
		return resp.Err("ERR User " + quoted(args[2]) + " not found")
	case !ok:
		return resp.Err("ERR Command " + quoted(args[3]) + " not found")
	case !e.spec.ClientArityOK(len(args) - 3):
		return resp.ErrArity(e.spec.Name)
	}
	switch why, what := c.srv.table.check(u, e, args[3:]); why {
	case acl.Allowed:
		return resp.OK
	case acl.DeniedCommand:
		return resp.Str("This user has no permissions to run the '" + objectOf(e, what) + "' command")
	default:
		return resp.Str("This user has no permissions to access the '" + what + "' " + reasons[why])
	}
}

// ACL LOAD
func aclLoad(*Client, [][]byte) resp.Value {
	return resp.Err("ERR there is no ACL file to load: users are stored in the cluster; change them with ACL SETUSER")
}

// ACL WHOAMI
func aclWhoAmI(c *Client, _ [][]byte) resp.Value { return resp.Str(c.User()) }

// ACL CAT [category]
func aclCat(c *Client, args [][]byte) resp.Value {
	if len(args) == 2 {
		return resp.Strs(categoryNames...)
	}
	commands, ok := c.srv.users.catalog.Category(strings.ToLower(string(args[2])))
	if len(args) > 3 {
		return errSubcommand(args)
	}
	if !ok {
		return resp.Err("ERR Unknown category " + quoted(args[2]))
	}
	return resp.Strs(commands...)
}

// ACL GENPASS [bits]
func aclGenPass(_ *Client, args [][]byte) resp.Value {
	const most = 4096
	bits := int64(256)
	if len(args) > 3 {
		return errSubcommand(args)
	}
	if len(args) == 3 {
		n, ok := respcodec.Integer(args[2])
		if !ok {
			return resp.ErrNotInteger
		}
		bits = n
		if n < 1 || n > most {
			return resp.Err("ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to 4096")
		}
	}
	text := make([]byte, (bits+7)/8)
	rand.Read(text) // crypto/rand.Read never fails
	return resp.Str(hex.EncodeToString(text)[:(bits+3)/4])
}
