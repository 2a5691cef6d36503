package redisproto

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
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

// clientFilter selects connections for CLIENT LIST and CLIENT KILL. A zero field matches any.
type clientFilter struct {
	ids         map[int64]bool
	addr, laddr string // remote and local address
	kind, user  string // client type and ACL user
	skipMe      bool   // do not close the connection that sent CLIENT KILL
	except      int64  // the id of a client that does not match
	none        bool   // an address is empty, and so matches no client
}

func (f *clientFilter) fits(c *Client) bool {
	kind := "normal" // this server has no connections of the types master and replica
	if c.box.subs.total() > 0 {
		kind = "pubsub"
	}
	return !f.none && c.id != f.except &&
		(f.ids == nil || f.ids[c.id]) &&
		(f.kind == "" || f.kind == kind) &&
		(f.user == "" || f.user == c.User()) &&
		(f.addr == "" || f.addr == c.addr) &&
		(f.laddr == "" || f.laddr == c.laddr)
}

// named reports whether the filter names its clients, by id or address. They may be on any node.
func (f *clientFilter) named() bool { return f.ids != nil || f.addr != "" }

// CLIENT LIST [TYPE type] [ID id [id ...]]
func clientList(c *Client, args [][]byte) resp.Value {
	var f clientFilter
	if errReply := f.parseList(args); errReply.IsError() {
		return errReply
	}
	switch cluster := c.srv.cfg.Mode == "cluster"; {
	case f.named() && len(c.srv.clients.matching(&f)) == len(f.ids):
		return verbatim(c.hideClientNames(c.srv.list(&f)))
	case f.named(), !cluster:
	case f.kind != "pubsub": // as in Redis Cluster, a node lists its own clients
		return verbatim(c.hideClientNames(c.srv.list(&f)))
	case !c.reportedTopics()(Topic{}): // programs match this list with PUBSUB NUMSUB
		return verbatim("")
	}
	return c.listEverywhere(args)
}

// listEverywhere executes CLIENT LIST on all nodes that answer.
func (c *Client) listEverywhere(args [][]byte) resp.Value {
	answers, _, errReply := c.srv.backend.QueryNodes(c.ctx, args)
	if errReply.IsError() {
		return errReply
	}
	var text strings.Builder
	for _, answer := range answers {
		if answer.IsError() {
			return answer
		}
		text.WriteString(answer.Str)
	}
	return verbatim(c.hideClientNames(text.String()))
}

// parseList parses the whole command: CLIENT LIST [TYPE type | ID id [id ...]].
func (f *clientFilter) parseList(args [][]byte) (errReply resp.Value) {
	switch {
	case len(args) == 2:
	case len(args) == 4 && bytes.EqualFold(args[2], []byte("TYPE")):
		return f.parseType(args[3])
	case len(args) > 3 && bytes.EqualFold(args[2], []byte("ID")):
		f.ids = map[int64]bool{}
		for _, arg := range args[3:] {
			id, ok := respcodec.Integer(arg)
			if !ok {
				return resp.Err("ERR Invalid client ID")
			}
			f.ids[id] = true
		}
	default:
		return resp.ErrSyntax
	}
	return errReply
}

// list returns the CLIENT LIST lines of this node's clients that match the filter.
func (s *Server) list(f *clientFilter) string {
	var b strings.Builder
	now := time.Now()
	for _, c := range s.clients.matching(f) {
		b.WriteString(c.infoLine(now))
		b.WriteByte('\n')
	}
	return b.String()
}

// parseType parses the TYPE argument of CLIENT LIST and CLIENT KILL.
func (f *clientFilter) parseType(name []byte) (errReply resp.Value) {
	f.kind = strings.ToLower(string(name))
	if !slices.Contains([]string{"normal", "pubsub", "master", "replica", "slave"}, f.kind) {
		return resp.Err("ERR Unknown client type " + quoted(name))
	}
	return errReply
}

// CLIENT KILL address, or CLIENT KILL filter value [filter value ...]
//
// The first form is the old syntax: it does not spare the caller, and replies with OK or an error instead of a count.
// A client selected by id or address is sought on the other nodes if it is not on this one, and a user's clients are
// closed on all nodes. The other filters alone apply to this node, because operators drain a node with them.
func clientKill(c *Client, args [][]byte) resp.Value {
	args = c.srv.users.withTrustedUser(args)
	oldSyntax := len(args) == 3
	f := clientFilter{skipMe: !oldSyntax}
	query := args
	if oldSyntax {
		query = [][]byte{args[0], args[1], []byte("ADDR"), args[2]}
	}
	if errReply := f.parseKill(query[2:], &c.srv.users); errReply.IsError() {
		return errReply
	}

	killed := c.srv.kill(&f, c)
	if f.user != "" && !f.named() {
		return c.killUserElsewhere(args[2:], killed)
	}
	if f.named() && len(c.srv.clients.matching(&clientFilter{ids: f.ids, addr: f.addr})) == 0 {
		elsewhere := c.countElsewhere(query)
		if elsewhere.IsError() {
			return elsewhere
		}
		killed += int(elsewhere.Int)
	}

	if !oldSyntax {
		return resp.Int(killed)
	}
	if killed == 0 {
		return resp.Err("ERR No such client")
	}
	return resp.OK
}

// countElsewhere sends CLIENT KILL or UNBLOCK for one client to all nodes that answer, and adds up their replies.
func (c *Client) countElsewhere(query [][]byte) resp.Value {
	answers, _, errReply := c.srv.backend.QueryNodes(c.ctx, query)
	if errReply.IsError() {
		return errReply
	}
	return resp.Int(sum(answers))
}

// sum adds up the nodes' replies. An error counts as 0.
func sum(answers []resp.Value) (n int) {
	for _, answer := range answers {
		n += int(answer.Int)
	}
	return n
}

// NeedsAllNodes reports whether the command behind a query of [Backend.QueryNodes] fails if a node is silent.
func NeedsAllNodes(query [][]byte) bool {
	return len(query) > 1 && string(query[0]) == "CLIENT" && string(query[1]) == killExcept
}

// killUserElsewhere completes a CLIENT KILL whose filters name a user, after it has closed some clients of this node. It
// fails unless every node answers, because the caller takes a reply to mean that the user has no connection left.
func (c *Client) killUserElsewhere(filters [][]byte, killed int) resp.Value {
	query := [][]byte{[]byte("CLIENT"), []byte(killExcept), strconv.AppendInt(nil, c.id, 10)}
	answers, silent, errReply := c.srv.backend.QueryNodes(c.ctx, append(query, filters...))
	killed += sum(answers)

	switch {
	case errReply.IsError():
		return errReply
	case len(silent) > 0:
		return resp.Err(fmt.Sprintf("TIMEOUT partially applied: closed %d connections, but node %s does not answer and may have more; "+
			"retry when it is back", killed, strings.Join(silent, ", ")))
	}
	return resp.Int(killed)
}

// killExcept is the subcommand of the query CLIENT KILL-EXCEPT id filter value [filter value ...]. It spares the client
// that has sent CLIENT KILL, which closes itself after its reply if need be.
const killExcept = "KILL-EXCEPT"

// handleClientQuery runs CLIENT LIST, KILL by id or address, [killExcept] or UNBLOCK, on behalf of any node.
func (s *Server) handleClientQuery(args [][]byte) resp.Value {
	var f clientFilter
	switch strings.ToUpper(string(args[1])) {
	case "LIST":
		if !f.parseList(args).IsError() {
			return resp.Str(s.list(&f))
		}
	case "KILL":
		if !f.parseKill(args[2:], &s.users).IsError() && f.named() {
			return resp.Int(s.kill(&f, nil))
		}
	case killExcept:
		if len(args) > 3 && !f.parseKill(args[3:], nil).IsError() {
			f.except, _ = respcodec.Integer(args[2])
			return resp.Int(s.kill(&f, nil))
		}
	case "UNBLOCK":
		if len(args) > 2 {
			reply, _ := s.unblock(args)
			return reply
		}
	}
	return resp.ErrSyntax
}

// kill closes the matching connections of this node and returns their number. by is the caller, or nil if it is
// on another node.
func (s *Server) kill(f *clientFilter, by *Client) (killed int) {
	for _, c := range s.clients.matching(f) {
		switch {
		case c == by && f.skipMe:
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

// parseKill parses the arguments that follow CLIENT KILL: filter value [filter value ...]. Unless users is nil, it
// must have a user that they name.
func (f *clientFilter) parseKill(args [][]byte, users *users) resp.Value {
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
			f.ids = map[int64]bool{id: true}
		case "addr":
			f.addr = string(value)
			f.none = f.none || f.addr == ""
		case "laddr":
			f.laddr = string(value)
			f.none = f.none || f.laddr == ""
		case "type":
			if errReply := f.parseType(value); errReply.IsError() {
				return errReply
			}
		case "user":
			f.user = string(value)
			if users != nil && users.named(f.user) == nil {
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
		c.out.drop.all = false
		c.out.drop.this = false
		return resp.OK
	case "off":
		c.out.drop.all = true
		return resp.Value{}
	case "skip":
		c.out.drop.next = !c.out.drop.all
		return resp.Value{}
	}
	return resp.ErrSyntax
}

// CLIENT NO-EVICT ON|OFF
func clientNoEvict(c *Client, args [][]byte) resp.Value {
	return c.attrs.toggle(&c.attrs.noEvict, args[2])
}

// CLIENT NO-TOUCH ON|OFF
func clientNoTouch(c *Client, args [][]byte) resp.Value {
	return c.attrs.toggle(&c.attrs.noTouch, args[2])
}

func (a *attributes) toggle(flag *bool, arg []byte) resp.Value {
	on, ok := yesNo(arg, "on", "off")
	if !ok {
		return resp.ErrSyntax
	}
	a.update(func() { *flag = on })
	return resp.OK
}
