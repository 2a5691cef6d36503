package redisproto

import (
	"bytes"
	"strings"

	"phonond/redisproto/acl"
	"phonond/redisproto/command"
	"phonond/redisproto/respcodec"
)

// The functions in this file are the [command.Spec.Redact] of the commands that carry passwords. Each shows only what
// it recognizes, because a malformed call may have its password anywhere. Each returns what to show in place of
// args[i], or nil to hide the argument entirely.

// redacting sets the function that removes the secrets from each argument.
func (c Command) redacting(redact func(args [][]byte, i int) []byte) Command {
	c.Redact = redact
	return c
}

// shownArg returns args[i] as SLOWLOG and MONITOR show it.
func shownArg(spec *command.Spec, args [][]byte, i int) []byte {
	if arg := spec.Redacted(args, i); arg != nil {
		return arg
	}
	return []byte("(redacted)")
}

func shownIf(safe bool, arg []byte) []byte {
	if !safe {
		return nil
	}
	return arg
}

func redactAll([][]byte, int) []byte { return nil }

// HELLO [protover [AUTH username password] [SETNAME clientname]]
func redactHello(args [][]byte, i int) []byte {
	wordAt := func(at int, word string) bool { return at > 0 && bytes.EqualFold(args[at], []byte(word)) }
	if wordAt(i-1, "AUTH") || wordAt(i-2, "AUTH") {
		return nil // the user name or the password, even if it looks like a keyword
	}

	_, isNumber := respcodec.Integer(args[i])
	isVersion := i == 1 && isNumber
	isKeyword := wordAt(i, "AUTH") || wordAt(i, "SETNAME")
	isClientName := wordAt(i-1, "SETNAME")
	return shownIf(isVersion || isKeyword || isClientName, args[i])
}

// redactUser shows a user name, unless it may be a misplaced password.
func redactUser(args [][]byte, i int) []byte {
	if name := string(args[i]); acl.CheckName(name) == nil && !acl.IsPassword(name) && !strings.Contains(name, ">") {
		return args[i]
	}
	return redactRule(args[i])
}

// ACL SETUSER username [rule ...]
func redactSetUser(args [][]byte, i int) []byte {
	if i == 2 {
		return redactUser(args, i)
	}
	return redactRule(args[i])
}

// redactInner hides the arguments of the command that COMMAND GETKEYS is given, which may be MIGRATE or AUTH.
//
//	COMMAND GETKEYS command [arg ...]
func redactInner(args [][]byte, i int) []byte { return shownIf(i == 2, args[i]) }

// redactDryRun hides the command after the user name, which may be AUTH.
//
//	ACL DRYRUN username command [arg ...]
func redactDryRun(args [][]byte, i int) []byte { return shownIf(i == 2, redactUser(args, 2)) }

// redactRule is [acl.Redact], but also hides a password appended to a rule without a space.
func redactRule(arg []byte) []byte {
	rule := acl.Redact(string(arg))
	if i := strings.IndexByte(rule, '>'); i > 0 {
		rule = rule[:i] + acl.Redact(rule[i:])
	}
	return shownIf(rule != "", []byte(rule))
}

// redactSetting hides the settings that phonond lacks, such as masterauth, and the value of requirepass.
//
//	CONFIG SET name value [name value ...]
func (s *Server) redactSetting(args [][]byte, i int) []byte {
	nameAt := i - i%2 // names are at the even positions
	name := s.settings[strings.ToLower(string(args[nameAt]))].Name
	return shownIf(name != "" && (i == nameAt || name != "requirepass"), args[i])
}
