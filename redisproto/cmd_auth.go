package redisproto

import (
	"bytes"
	"strconv"

	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
)

var (
	errWrongPass  = resp.Err("WRONGPASS invalid username-password pair or user is disabled.")
	errNoPassword = resp.Err("ERR AUTH <password> called without any password configured for the default user. " +
		"Are you sure your configuration is correct?")
	errHelloNoAuth = resp.Err("NOAUTH HELLO must be called with the client already authenticated, otherwise the " +
		"HELLO AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol " +
		"version at the same time")
	errNoProto    = resp.Err("NOPROTO unsupported protocol version")
	errBadVersion = resp.Err("ERR Protocol version is not an integer or out of range")
	errBadName    = resp.Err("ERR Client names cannot contain spaces, newlines or special characters.")
)

// AUTH [username] password
func auth(c *Client, args [][]byte) resp.Value {
	if len(args) > 3 {
		return resp.ErrSyntax
	}
	user, password := []byte(defaultUser), args[1]
	if len(args) == 3 {
		user, password = args[1], args[2]
	} else if !c.srv.HasPassword() {
		return errNoPassword
	}
	if errReply := c.login("AUTH", user, password); errReply.IsError() {
		return errReply
	}
	return resp.OK
}

// HELLO [protover [AUTH username password] [SETNAME clientname]]
//
// As in Redis, AUTH and SETNAME take effect in order and are not undone if a later option fails. The protocol
// version changes last.
func hello(c *Client, args [][]byte) resp.Value {
	proto := c.wire.Proto()
	if len(args) > 1 {
		n, ok := respcodec.Integer(args[1])
		switch {
		case !ok:
			return errBadVersion
		case n < 2 || n > 3:
			return errNoProto
		}
		proto = int(n)
	}

	for args = args[min(2, len(args)):]; len(args) > 0; {
		switch {
		case bytes.EqualFold(args[0], []byte("AUTH")) && len(args) > 2:
			if errReply := c.login("HELLO", args[1], args[2]); errReply.IsError() {
				return errReply
			}
			args = args[3:]
		case bytes.EqualFold(args[0], []byte("SETNAME")) && len(args) > 1:
			if errReply := c.attrs.setName(args[1]); errReply.IsError() {
				return errReply
			}
			args = args[2:]
		default:
			return resp.Err("ERR Syntax error in HELLO option " + quoted(args[0]))
		}
	}
	if c.account.perms.Load() == nil {
		return errHelloNoAuth
	}

	if c.receivesMessages() {
		c.box.hold() // no message in the new protocol version may precede the reply to HELLO
	}
	c.wire.SetProto(proto)
	return resp.Pairs(
		resp.Str("server"), resp.Str("redis"),
		resp.Str("version"), resp.Str(c.srv.cfg.Version),
		resp.Str("proto"), resp.Int(proto),
		resp.Str("id"), resp.Int64(c.id),
		resp.Str("mode"), resp.Str(c.srv.cfg.Mode),
		resp.Str("role"), resp.Str(c.role()),
		resp.Str("modules"), resp.EmptyArray,
	)
}

// plain reports whether text is printable ASCII without spaces, as CLIENT LIST requires.
func plain(text []byte) bool {
	for _, ch := range text {
		if ch < '!' || ch > '~' {
			return false
		}
	}
	return true
}

// CLIENT SETNAME name
func clientSetName(c *Client, args [][]byte) resp.Value {
	return c.attrs.setName(args[2])
}

// maxLabel limits the client name, library name and library version, in bytes.
const maxLabel = 4096

func errLongLabel(label string) resp.Value {
	return resp.Err("ERR " + label + " is longer than " + strconv.Itoa(maxLabel) + " bytes")
}

func (a *attributes) setName(name []byte) resp.Value {
	switch {
	case len(name) > maxLabel:
		return errLongLabel("the client's name")
	case !plain(name):
		return errBadName
	}
	a.update(func() { a.name = string(name) })
	return resp.OK
}

// CLIENT GETNAME
func clientGetName(c *Client, _ [][]byte) resp.Value {
	if c.attrs.name == "" {
		return resp.Null
	}
	return resp.Str(c.attrs.name)
}

// CLIENT SETINFO LIB-NAME name | LIB-VER version
func clientSetInfo(c *Client, args [][]byte) resp.Value {
	field, label := &c.attrs.libName, "lib-name"
	switch {
	case bytes.EqualFold(args[2], []byte("LIB-NAME")):
	case bytes.EqualFold(args[2], []byte("LIB-VER")):
		field, label = &c.attrs.libVer, "lib-ver"
	default:
		return resp.Err("ERR Unrecognized option " + quoted(args[2]))
	}
	if len(args[3]) > maxLabel {
		return errLongLabel(label)
	}
	if !plain(args[3]) {
		return resp.Err("ERR " + label + " cannot contain spaces, newlines or special characters.")
	}
	c.attrs.update(func() { *field = string(args[3]) })
	return resp.OK
}
