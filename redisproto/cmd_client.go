package redisproto

import (
	"bytes"
	"cmp"
	"slices"
	"strings"
	"time"

	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
)

// CLIENT ID
func clientID(c *Client, _ [][]byte) resp.Value { return resp.Int64(c.id) }

// CLIENT INFO
func clientInfo(c *Client, _ [][]byte) resp.Value { return verbatim(c.infoLine(time.Now()) + "\n") }

func verbatim(text string) resp.Value { return resp.Value{Kind: resp.Verbatim, Str: text} }

// all returns this node's clients, oldest first.
func (s *Server) all() []*Client {
	s.mu.Lock()
	list := make([]*Client, 0, len(s.clients))
	for _, c := range s.clients {
		if c.ctx.Err() == nil { // skip killed clients
			list = append(list, c)
		}
	}
	s.mu.Unlock()
	slices.SortFunc(list, func(a, b *Client) int { return cmp.Compare(a.id, b.id) })
	return list
}

// CLIENT LIST [TYPE type] [ID id [id ...]]
//
// Clients selected by id may be on other nodes.
func clientList(c *Client, args [][]byte) resp.Value {
	chosen, errReply := parseListed(args)
	if errReply.IsError() {
		return errReply
	}
	text := c.srv.list(chosen)
	if chosen.ids != nil {
		text += c.listRemote(args)
	}
	return verbatim(text)
}

// clientListFilter is the filter of a CLIENT LIST command.
type clientListFilter struct {
	ids  map[int64]bool // client ids to match; nil matches any
	kind string         // client type to match; "" matches any
}

func parseListed(args [][]byte) (chosen clientListFilter, errReply resp.Value) {
	switch {
	case len(args) == 2:
	case len(args) == 4 && bytes.EqualFold(args[2], []byte("TYPE")):
		var known bool
		if chosen.kind, known = clientType(args[3]); !known {
			return chosen, errClientType(args[3])
		}
	case len(args) > 3 && bytes.EqualFold(args[2], []byte("ID")):
		chosen.ids = map[int64]bool{}
		for _, arg := range args[3:] {
			id, ok := respcodec.Integer(arg)
			if !ok {
				return chosen, resp.Err("ERR Invalid client ID")
			}
			chosen.ids[id] = true
		}
	default:
		return chosen, resp.ErrSyntax
	}
	return chosen, errReply
}

// list returns the CLIENT LIST lines of this node's clients that match the filter.
func (s *Server) list(chosen clientListFilter) string {
	var b strings.Builder
	now := time.Now()
	for _, c := range s.all() {
		if (chosen.ids == nil || chosen.ids[c.id]) && (chosen.kind == "" || chosen.kind == c.kind()) {
			b.WriteString(c.infoLine(now))
			b.WriteByte('\n')
		}
	}
	return b.String()
}

// clientType parses the TYPE argument of CLIENT LIST and CLIENT KILL.
func clientType(name []byte) (kind string, known bool) {
	switch kind = strings.ToLower(string(name)); kind {
	case "normal", "pubsub", "master", "replica":
		return kind, true
	case "slave":
		return "replica", true
	}
	return "", false
}

// kind returns the type of the connection. This server has no connections of the types master
// and replica.
func (c *Client) kind() string {
	if c.subscriptions() > 0 {
		return "pubsub"
	}
	return "normal"
}

func errClientType(name []byte) resp.Value {
	return resp.Err("ERR Unknown client type " + quoted(name))
}

// killFilter selects the connections that CLIENT KILL closes.
type killFilter struct {
	id          int64  // client id to match; 0 matches any
	addr, laddr string // remote and local address to match; "" matches any
	kind, user  string // client type and ACL user to match; "" matches any
	never       bool   // the filter matches no connection
	skipMe      bool   // do not close the connection that sent CLIENT KILL
}

func (f *killFilter) fits(c *Client) bool {
	return !f.never && (f.id == 0 || f.id == c.id) && (f.kind == "" || f.kind == c.kind()) &&
		(f.user == "" || f.user == c.User()) && (f.addr == "" || f.addr == c.addr) && (f.laddr == "" || f.laddr == c.laddr)
}

// named reports whether the filter selects a single client, by id or address. It may be on any node.
func (f *killFilter) named() bool { return f.id != 0 || f.addr != "" }

// has reports whether f matches a client of this node.
func (s *Server) has(f *killFilter) bool { return slices.ContainsFunc(s.all(), f.fits) }

// CLIENT KILL address, or CLIENT KILL filter value [filter value ...]
//
// A client selected by id or address may be on another node.
func clientKill(c *Client, args [][]byte) resp.Value {
	f := killFilter{skipMe: true}
	if len(args) == 3 {
		f = killFilter{addr: string(args[2]), never: len(args[2]) == 0}
	} else if errReply := f.parse(c.srv, args[2:]); errReply.IsError() {
		return errReply
	}
	killed := c.srv.kill(&f, c)
	if f.named() && !c.srv.has(&killFilter{id: f.id, addr: f.addr}) {
		query := args
		if len(args) == 3 {
			query = [][]byte{args[0], args[1], []byte("ADDR"), args[2]}
		}
		killed += c.sumOverNodes(query)
	}
	if len(args) > 3 {
		return resp.Int(killed)
	}
	if killed == 0 {
		return resp.Err("ERR No such client")
	}
	return resp.OK
}

// kill closes the matching connections of this node and returns their number. by is the caller, or nil if it is
// on another node.
func (s *Server) kill(f *killFilter, by *Client) (killed int) {
	for _, c := range s.all() {
		switch {
		case !f.fits(c) || c == by && f.skipMe:
			continue
		case c == by:
			c.quit = true // close the caller's own connection only after the reply
		default:
			c.Kill()
		}
		killed++
	}
	return killed
}

func (f *killFilter) parse(s *Server, args [][]byte) resp.Value {
	for ; len(args) > 0; args = args[2:] {
		if len(args) == 1 {
			return resp.ErrSyntax
		}
		value := args[1]
		switch strings.ToLower(string(args[0])) {
		case "id":
			id, ok := respcodec.Integer(value)
			if !ok || id < 1 {
				return resp.Err("ERR client-id should be greater than 0")
			}
			f.id = id
		case "addr":
			f.addr = string(value)
		case "laddr":
			f.laddr = string(value)
		case "type":
			kind, known := clientType(value)
			if !known {
				return errClientType(value)
			}
			f.kind = kind
		case "user":
			if f.user = string(value); s.users.Load().byName[f.user] == nil {
				return resp.Err("ERR No such user " + quoted(value))
			}
		case "skipme":
			skip, ok := yesNo(value, "yes", "no")
			if !ok {
				return resp.ErrSyntax
			}
			f.skipMe = skip
		default:
			return resp.ErrSyntax
		}
	}
	return resp.OK
}

// yesNo parses arg as the word yes or the word no, ignoring case.
func yesNo(arg []byte, yes, no string) (value, ok bool) {
	switch strings.ToLower(string(arg)) {
	case yes:
		return true, true
	case no:
		return false, true
	}
	return false, false
}

// CLIENT REPLY ON|OFF|SKIP
func clientReply(c *Client, args [][]byte) resp.Value {
	switch strings.ToLower(string(args[2])) {
	case "on":
		c.drop.all = false
		c.drop.this = false
		return resp.OK
	case "off":
		c.drop.all = true
		return resp.Value{}
	case "skip":
		c.drop.next = !c.drop.all
		return resp.Value{}
	}
	return resp.ErrSyntax
}

// CLIENT NO-EVICT ON|OFF
func clientNoEvict(c *Client, args [][]byte) resp.Value { return c.toggle(&c.noEvict, args[2]) }

// CLIENT NO-TOUCH ON|OFF
func clientNoTouch(c *Client, args [][]byte) resp.Value { return c.toggle(&c.noTouch, args[2]) }

func (c *Client) toggle(flag *bool, arg []byte) resp.Value {
	on, ok := yesNo(arg, "on", "off")
	if !ok {
		return resp.ErrSyntax
	}
	c.update(func() { *flag = on })
	return resp.OK
}
