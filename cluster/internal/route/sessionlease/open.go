package sessionlease

import (
	"context"
	"strconv"
	"strings"

	"phonond/fsm"
	"phonond/fsm/errtext"
	"phonond/redisproto/resp"
)

// Limits on a session's name and metadata (bytes) and on its grace period (ms).
const (
	maxName  = 256
	maxMeta  = 4096
	maxGrace = fsm.MaxSessionTTL
)

// openArgs holds the parsed arguments of SESSION.OPEN.
type openArgs struct {
	ttl, grace     int64
	id, name, meta string
	conn           bool
}

var errTTL = resp.Err("ERR session TTL must be from " + strconv.Itoa(fsm.MinSessionTTL) +
	" to " + strconv.Itoa(fsm.MaxSessionTTL) + " ms")

func parseOpenArgs(args [][]byte) (o openArgs, errReply resp.Value) {
	var err error
	o.ttl, err = strconv.ParseInt(string(args[1]), 10, 64)
	if err != nil || o.ttl < fsm.MinSessionTTL || o.ttl > fsm.MaxSessionTTL {
		return o, errTTL
	}

	for i := 2; i < len(args); i++ {
		name := strings.ToUpper(string(args[i]))
		if name == "CONN" {
			o.conn = true
			continue
		}
		i++
		if i == len(args) {
			return o, resp.ErrSyntax
		}
		arg := string(args[i])
		switch name {
		case "ID":
			o.id = arg
			if !fsm.ValidSessionName(arg) {
				return o, resp.Err("ERR invalid session ID: must be 1 to 64 letters, digits, hyphens or underscores")
			}
		case "NAME":
			o.name = arg
			if len(arg) > maxName {
				return o, resp.Err("ERR NAME is too long (limit " + strconv.Itoa(maxName) + " bytes)")
			}
		case "META":
			o.meta = arg
			if len(arg) > maxMeta {
				return o, resp.Err("ERR META is too long (limit " + strconv.Itoa(maxMeta) + " bytes)")
			}
		case "GRACE":
			o.grace, err = strconv.ParseInt(arg, 10, 64)
			if err != nil || o.grace < 0 || o.grace > maxGrace {
				return o, resp.Err("ERR GRACE must be an integer from 0 to " + strconv.Itoa(maxGrace) + ", in milliseconds")
			}
		default:
			return o, resp.ErrSyntax
		}
	}

	if o.grace > 0 && !o.conn {
		return o, resp.Err("ERR GRACE requires CONN: it is how long the session outlives its connection")
	}
	if o.id == "" {
		o.id = randomName()
	}
	return o, errReply
}

// Open executes SESSION.OPEN.
func (s *Sessions) Open(c Conn, args [][]byte) resp.Value {
	o, errReply := parseOpenArgs(args)
	if errReply.IsError() {
		return errReply
	}
	ctx, cancel := s.withTimeout(c)
	defer cancel()
	id := o.id + "@" + s.cfg.Home
	for {
		reply := s.create(ctx, c, id, o)
		if exists := reply.Kind == resp.Integer; exists {
			if reply = s.reopen(ctx, c, id, o); Lost(reply) {
				continue // it has just ended
			}
		}
		if reply.IsError() {
			return reply
		}
		return resp.Str(id)
	}
}

// create opens a new session. The reply is an integer if the session is open already.
func (s *Sessions) create(ctx context.Context, c Conn, id string, o openArgs) resp.Value {
	h := head{id: id, ttl: o.ttl, grace: o.grace}
	var b *binding
	if o.conn {
		if b = s.bindings.add(c, id, explicit); b == nil {
			return errBound
		}
		h.bound = b.name
	}
	ttl, grace := strconv.FormatInt(o.ttl, 10), strconv.FormatInt(o.grace, 10)
	reply := s.put(ctx, s.cfg.Home, fsm.SessionCreate, id, ttl, o.name, o.meta, Describe(c), h.bound, grace, c.User())
	if len(reply.Elems) > 0 {
		h.incarnation = reply.Elems[0].Int
	}

	switch {
	case reply.IsError(), reply.Kind == resp.Integer: // SESSION.CREATE leaves an open session unchanged
		s.bindings.drop(b)
	case o.conn:
		s.keep(c, b, h)
		c.SettleSession(b.ctx, id)
	default:
		c.SettleSession(s.cfg.Detached, id)
	}
	return reply
}

// reopen executes SESSION.OPEN for a session that is open: it keeps the session alive, and may bind it to c.
func (s *Sessions) reopen(ctx context.Context, c Conn, id string, o openArgs) resp.Value {
	h, errReply := s.authorizeUse(ctx, c, id, c.User())
	switch {
	case errReply.IsError():
		return errReply
	case h.ttl != o.ttl:
		return errtext.OtherTTL
	case o.conn:
		h.grace = o.grace
		return s.takeOver(ctx, c, h)
	}
	_, reply := s.keepAlive(ctx, h)
	return reply
}
