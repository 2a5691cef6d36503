package console

import (
	"crypto/rand"
	"errors"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"
)

// The node checks every command. The console asks it beforehand only to leave out what it would refuse.

// errNoPing is returned for a user who may not send the PING with which the client opens each connection.
var errNoPing = errors.New("this user may not use the console, which needs permission for PING and for the commands " +
	"of its pages. Log in as a user with the rules of a viewer")

func denied(err error) bool { return errors.Is(err, errNoPing) || redis.HasErrorPrefix(err, "NOPERM") }

// rights are the current permissions of a user.
type rights struct {
	node Node
	name string
}

// may reports whether the user may make a call. A command that takes no keys needs no arguments.
func (u rights) may(call ...string) bool {
	if len(call) == 1 {
		return u.node.MayRun(u.name, strings.ToLower(call[0]))
	}
	args := make([][]byte, len(call))
	for i, arg := range call {
		args[i] = []byte(arg)
	}
	allowed, _ := u.node.MayCall(u.name, args)
	return allowed
}

// restricted reports whether there are keys on which the user may not run a command that takes one key.
func (u rights) restricted(command string) bool { return !u.may(command, rand.Text()) }

// tabs returns the tabs that the user may open.
func (u rights) tabs() []tab {
	if !u.may("PING") {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(tabs), func(t tab) bool {
		return slices.ContainsFunc(strings.Fields(t.needs), func(command string) bool { return !u.may(command) })
	})
}
