// Package errprefix names the error replies that have no code of their own, but that our tools must tell apart.
//
// Released tools match these words too. Do not add to them: give a new error a code.
package errprefix

import (
	"errors"
	"strings"
)

// Prefix is the beginning of an error reply.
type Prefix string

// Redis has these too.
const (
	Denied            Prefix = "NOPERM"
	UnknownCommand    Prefix = "ERR unknown command"
	UnknownSubcommand Prefix = "ERR unknown subcommand"
	UnknownSetting    Prefix = "ERR Unknown option"
	InvalidUser       Prefix = "ERR Error in ACL SETUSER"
)

// These are phonond's own.
const (
	KeyTooLong       Prefix = "ERR key is too long"
	NoMirror         Prefix = "ERR no region has a mirror"
	NoCapacity       Prefix = "ERR not enough capacity"
	NoRestore        Prefix = "ERR no restore is under way"
	RestoreCommitted Prefix = "ERR the restore is committed"
	RestoreEnded     Prefix = "ERR this restore has ended"
	CodeUnconfirmed  Prefix = "TIMEOUT the functions are changed"
	UsersUnconfirmed Prefix = "TIMEOUT the users are changed"
)

// reply is an error reply as go-redis returns it.
type reply interface {
	error
	RedisError()
}

// Matches reports whether err is, or wraps, a reply that begins with p.
func (p Prefix) Matches(err error) bool {
	r, ok := errors.AsType[reply](err)
	return ok && strings.HasPrefix(r.Error(), string(p))
}
