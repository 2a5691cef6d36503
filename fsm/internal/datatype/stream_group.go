package datatype

import (
	"strings"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/fsm/internal/stream"
	"phonond/fsm/streamid"
	"phonond/redisproto/resp"
)

// maxGroupArgs is the number of arguments of XGROUP CREATE with all of its options.
const maxGroupArgs = 8

// errSubcommandSyntax is the reply to a subcommand of XGROUP or XINFO with invalid options.
func errSubcommandSyntax(container string, args [][]byte) resp.Value {
	return resp.Err("ERR unknown subcommand or wrong number of arguments for '" + string(args[1]) +
		"'. Try " + container + " HELP.")
}

func errNoGroup(key, group []byte) resp.Value {
	return resp.Err("NOGROUP No such key '" + sanitizeForError(key) +
		"' or consumer group '" + sanitizeForError(group) + "'")
}

// errNoGroupIn is the reply of XGROUP and XINFO if the stream has no such group.
func errNoGroupIn(key, group []byte) resp.Value {
	return resp.Err("NOGROUP No such consumer group '" + sanitizeForError(group) +
		"' for key name '" + sanitizeForError(key) + "'")
}

// sanitizeForError sanitizes an argument for an error reply: it truncates at the first NUL byte, and replaces line
// breaks with spaces.
func sanitizeForError(arg []byte) string {
	return strings.NewReplacer("\r", " ", "\n", " ").Replace(cmdarg.BeforeNUL(arg))
}

// groupOptions are the options of XGROUP CREATE and XGROUP SETID.
type groupOptions struct {
	create bool  // MKSTREAM was given
	read   int64 // value of ENTRIESREAD
}

func parseGroupOptions(args [][]byte, creates bool) (o groupOptions, errReply resp.Value) {
	o.read = stream.UnknownRead
	for i := 5; i < len(args); i++ {
		switch {
		case creates && cmdarg.Is(args[i], "MKSTREAM"):
			o.create = true
		case cmdarg.Is(args[i], "ENTRIESREAD") && i+1 < len(args):
			i++
			n, ok := numeric.ParseInt(args[i])
			switch {
			case !ok:
				return o, resp.ErrNotInteger
			case n < 0 && n != stream.UnknownRead:
				return o, resp.Err("ERR value for ENTRIESREAD must be positive or -1")
			}
			o.read = n
		default:
			return o, errSubcommandSyntax("XGROUP", args)
		}
	}
	return o, errReply
}

var errXGroupNoKey = resp.Err("ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to create an empty stream automatically.")

// existingStream returns the stream under a key. If the key does not exist, it returns missing as errReply.
func existingStream(v View, key []byte, missing resp.Value) (s *stream.Stream, errReply resp.Value) {
	s, ok := get[*stream.Stream](v, key)
	switch {
	case !ok:
		return s, resp.ErrWrongType
	case s == nil:
		return s, missing
	}
	return s, errReply
}

// streamGroupOf returns, read-only, the stream and the consumer group that an XGROUP call names.
func streamGroupOf(v View, args [][]byte) (s *stream.Stream, g *stream.Group, errReply resp.Value) {
	s, errReply = existingStream(v, args[2], errXGroupNoKey)
	if errReply.IsError() {
		return s, nil, errReply
	}
	g = s.Group(string(args[3]))
	if g == nil {
		errReply = errNoGroupIn(args[2], args[3])
	}
	return s, g, errReply
}

// parseGroupID parses the id after which a group starts reading. $ means the stream's last id.
func parseGroupID(s *stream.Stream, arg []byte) (id streamid.ID, ok bool) {
	if string(arg) != "$" {
		return streamid.Parse(arg, 0)
	}
	if s != nil {
		id = s.Last
	}
	return id, true
}

// xgroupCreateCmd implements XGROUP CREATE key group id|$ [MKSTREAM] [ENTRIESREAD entries-read].
func xgroupCreateCmd(t Tx, args [][]byte) resp.Value {
	o, errReply := parseGroupOptions(args, true)
	if errReply.IsError() {
		return errReply
	}
	s, errReply := existingStream(t, args[2], errXGroupNoKey)
	if errReply.IsError() && (!o.create || t.Value(args[2]) != nil) {
		return errReply
	}
	if len(args) > maxGroupArgs {
		return errSubcommandSyntax("XGROUP", args)
	}
	id, ok := parseGroupID(s, args[4])
	switch {
	case !ok:
		return errStreamID
	case s.Group(string(args[3])) != nil:
		return resp.Err("BUSYGROUP Consumer Group name already exists")
	}
	s = s.Edit()
	s.SetGroup(stream.NewGroup(string(args[3]), id, o.read))
	t.Update(args[2], object.ValueOf(s))
	t.Notify(object.KindStream, "xgroup-create", args[2])
	return resp.OK
}

// xgroupSetidCmd implements XGROUP SETID key group id|$ [ENTRIESREAD entries-read].
func xgroupSetidCmd(t Tx, args [][]byte) resp.Value {
	o, errReply := parseGroupOptions(args, false)
	if errReply.IsError() {
		return errReply
	}
	s, g, errReply := streamGroupOf(t, args)
	if errReply.IsError() {
		return errReply
	}
	if len(args) != 5 && len(args) != 7 {
		return errSubcommandSyntax("XGROUP", args)
	}
	id, ok := parseGroupID(s, args[4])
	// Unlike CREATE, SETID also accepts "-" and "+" for the lowest and the highest id.
	switch string(args[4]) {
	case "-":
		ok = true
	case "+":
		id, ok = streamid.Max, true
	}
	if !ok {
		return errStreamID
	}
	g = g.Edit()
	g.Last = id
	g.Read = o.read
	setGroup(t, args[2], s, g, "xgroup-setid")
	return resp.OK
}

// setGroup stores a modified consumer group, and emits a keyspace event unless event is "".
func setGroup(t Tx, key []byte, s *stream.Stream, g *stream.Group, event string) {
	s = s.Edit()
	s.SetGroup(g)
	t.Update(key, object.ValueOf(s))
	if event != "" {
		t.Notify(object.KindStream, event, key)
	}
}

// xgroupDestroyCmd implements XGROUP DESTROY key group.
func xgroupDestroyCmd(t Tx, args [][]byte) resp.Value {
	s, errReply := existingStream(t, args[2], errXGroupNoKey)
	if errReply.IsError() {
		return errReply
	}
	if s.Group(string(args[3])) == nil {
		return resp.Int(0)
	}
	s = s.Edit()
	s.DeleteGroup(string(args[3]))
	t.Update(args[2], object.ValueOf(s))
	t.Notify(object.KindStream, "xgroup-destroy", args[2])
	return resp.Int(1)
}

// xgroupCreateconsumerCmd implements XGROUP CREATECONSUMER key group consumer.
func xgroupCreateconsumerCmd(t Tx, args [][]byte) resp.Value {
	s, g, errReply := streamGroupOf(t, args)
	if errReply.IsError() {
		return errReply
	}
	if g.Consumer(string(args[4])) != nil {
		return resp.Int(0)
	}
	g = g.Edit()
	g.NewConsumer(string(args[4]), t.WallNow())
	setGroup(t, args[2], s, g, "xgroup-createconsumer")
	return resp.Int(1)
}

// xgroupDelconsumerCmd implements XGROUP DELCONSUMER key group consumer.
func xgroupDelconsumerCmd(t Tx, args [][]byte) resp.Value {
	s, g, errReply := streamGroupOf(t, args)
	if errReply.IsError() {
		return errReply
	}
	if g.Consumer(string(args[4])) == nil {
		return resp.Int(0)
	}
	g = g.Edit()
	pending := g.DeleteConsumer(string(args[4]))
	setGroup(t, args[2], s, g, "xgroup-delconsumer")
	return resp.Int(pending)
}

// useConsumer returns a writable consumer, creating it if necessary, and updates its seen time.
func useConsumer(t Tx, key []byte, g *stream.Group, name []byte) *stream.Consumer {
	if c := g.EditConsumer(string(name)); c != nil {
		c.Seen = t.WallNow()
		return c
	}
	t.Notify(object.KindStream, "xgroup-createconsumer", key)
	return g.NewConsumer(string(name), t.WallNow())
}
