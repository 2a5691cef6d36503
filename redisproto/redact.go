package redisproto

import (
	"bytes"
	"strings"

	"phonond/redisproto/acl"
	"phonond/redisproto/command"
	"phonond/redisproto/respcodec"
)

// The functions in this file are the [command.Spec.Redact] of the commands that carry passwords. Each shows only what
// it recognizes, because a malformed call may have its password anywhere.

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

func redactHello(args [][]byte, i int) []byte {
	is := func(at int, word string) bool { return at > 0 && bytes.EqualFold(args[at], []byte(word)) }
	_, number := respcodec.Integer(args[i])
	known := i == 1 && number || is(i, "AUTH") || is(i, "SETNAME") || is(i-1, "SETNAME")
	return shownIf(known && !is(i-1, "AUTH") && !is(i-2, "AUTH"), args[i])
}

// redactUser shows a user name, unless it may be a misplaced password.
func redactUser(args [][]byte, i int) []byte {
	if name := string(args[i]); acl.CheckName(name) == nil && !acl.IsPassword(name) && !strings.Contains(name, ">") {
		return args[i]
	}
	return redactRule(args[i])
}

func redactSetUser(args [][]byte, i int) []byte {
	if i == 2 {
		return redactUser(args, i)
	}
	return redactRule(args[i])
}

// redactInner hides the arguments of the command that COMMAND GETKEYS is given, which may be MIGRATE or AUTH.
func redactInner(args [][]byte, i int) []byte { return shownIf(i == 2, args[i]) }

// redactDryRun hides the command after the user name, which may be AUTH.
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
func (s *Server) redactSetting(args [][]byte, i int) []byte {
	name := s.settings[strings.ToLower(string(args[i-i%2]))].Name
	return shownIf(name != "" && (i%2 == 0 || name != "requirepass"), args[i])
}
