package datatype

import (
	"math"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/stream"
	"phonond/fsm/streamid"
	"phonond/redisproto/resp"
)

// streamInfoEntries is how many entries XINFO STREAM key FULL shows without COUNT.
const streamInfoEntries = 10

// xinfoStreamCmd implements XINFO STREAM key [FULL [COUNT count]].
func xinfoStreamCmd(v View, args [][]byte) resp.Value {
	s, errReply := existingStream(v, args[2], resp.ErrNoSuchKey)
	if errReply.IsError() {
		return errReply
	}

	count := int64(streamInfoEntries)
	full := len(args) > 3
	switch {
	case len(args) != 3 && len(args) != 4 && len(args) != 6,
		full && !cmdarg.Is(args[3], "FULL"),
		len(args) == 6 && !cmdarg.Is(args[4], "COUNT"):
		return errSubcommandSyntax("XINFO", args)
	case len(args) == 6:
		n, ok := numeric.ParseInt(args[5])
		if !ok {
			return resp.ErrNotInteger
		}
		count = n
		if n < 0 {
			count = streamInfoEntries
		} else if n == 0 {
			count = math.MaxInt64
		}
	}

	pairs := []resp.Value{
		resp.Str("length"), resp.Int(s.Len()),
		resp.Str("radix-tree-keys"), resp.Int(s.BlockCount()),
		resp.Str("radix-tree-nodes"), resp.Int(s.BlockCount() + 1),
		resp.Str("last-generated-id"), idReply(s.Last),
		resp.Str("max-deleted-entry-id"), idReply(s.MaxDeleted),
		resp.Str("entries-added"), resp.Int64(int64(s.Added)),
		resp.Str("recorded-first-entry-id"), idReply(s.First()),
	}
	if full {
		return resp.Pairs(append(pairs,
			resp.Str("entries"), resp.List(entryReplies(v, s, streamid.ID{}, streamid.Max, count, false)...),
			resp.Str("groups"), fullGroupsReply(v, s, count))...)
	}

	one := func(back bool) resp.Value {
		if list := entryReplies(v, s, streamid.ID{}, streamid.Max, 1, back); len(list) > 0 {
			return list[0]
		}
		return resp.Null
	}
	return resp.Pairs(append(pairs,
		resp.Str("groups"), resp.Int(s.Groups.Len()),
		resp.Str("first-entry"), one(false),
		resp.Str("last-entry"), one(true))...)
}

// fullGroupsReply describes the consumer groups for XINFO STREAM FULL, with up to count pending entries per list.
func fullGroupsReply(v View, s *stream.Stream, count int64) resp.Value {
	groups := []resp.Value{}
	for g := range s.Groups.Scan {
		pending := []resp.Value{}
		g.Pending.Scan(func(p stream.PendingEntry) bool {
			pending = AppendElem(v, pending, resp.List(
				idReply(p.ID),
				resp.Str(p.Consumer),
				resp.Int64(p.At),
				resp.Int64(p.Count),
			))
			return int64(len(pending)) < count
		})
		consumers := []resp.Value{}
		for c := range g.Consumers.Scan {
			own := []resp.Value{}
			c.IDs.Scan(func(id streamid.ID) bool {
				p, _ := g.Find(id)
				own = AppendElem(v, own, resp.List(idReply(id), resp.Int64(p.At), resp.Int64(p.Count)))
				return int64(len(own)) < count
			})
			consumers = AppendElem(v, consumers, resp.Pairs(
				resp.Str("name"), resp.Str(c.Name),
				resp.Str("seen-time"), resp.Int64(c.Seen),
				resp.Str("pel-count"), resp.Int(c.IDs.Len()),
				resp.Str("pending"), resp.List(own...),
			))
		}
		read, lag := groupProgress(s, g)
		groups = AppendElem(v, groups, resp.Pairs(
			resp.Str("name"), resp.Str(g.Name),
			resp.Str("last-delivered-id"), idReply(g.Last),
			resp.Str("entries-read"), read,
			resp.Str("lag"), lag,
			resp.Str("pel-count"), resp.Int(g.Pending.Len()),
			resp.Str("pending"), resp.List(pending...),
			resp.Str("consumers"), resp.List(consumers...),
		))
	}
	return resp.List(groups...)
}

// groupProgress returns a group's entries-read and lag replies, which are nil if unknown.
func groupProgress(s *stream.Stream, g *stream.Group) (read, lag resp.Value) {
	read, lag = resp.Null, resp.Null
	if g.Read != stream.UnknownRead {
		read = resp.Int64(g.Read)
	}
	if n, ok := s.Lag(g); ok {
		lag = resp.Int64(n)
	}
	return read, lag
}

// xinfoGroupsCmd implements XINFO GROUPS key.
func xinfoGroupsCmd(v View, args [][]byte) resp.Value {
	s, errReply := existingStream(v, args[2], resp.ErrNoSuchKey)
	if errReply.IsError() {
		return errReply
	}
	groups := []resp.Value{}
	for g := range s.Groups.Scan {
		read, lag := groupProgress(s, g)
		groups = AppendElem(v, groups, resp.Pairs(
			resp.Str("name"), resp.Str(g.Name),
			resp.Str("consumers"), resp.Int(g.Consumers.Len()),
			resp.Str("pending"), resp.Int(g.Pending.Len()),
			resp.Str("last-delivered-id"), idReply(g.Last),
			resp.Str("entries-read"), read,
			resp.Str("lag"), lag,
		))
	}
	return resp.List(groups...)
}

// xinfoConsumersCmd implements XINFO CONSUMERS key group.
func xinfoConsumersCmd(v View, args [][]byte) resp.Value {
	s, errReply := existingStream(v, args[2], resp.ErrNoSuchKey)
	if errReply.IsError() {
		return errReply
	}
	g := s.Group(string(args[3]))
	if g == nil {
		return errNoGroupIn(args[2], args[3])
	}
	consumers := []resp.Value{}
	for c := range g.Consumers.Scan {
		consumers = AppendElem(v, consumers, resp.Pairs(
			resp.Str("name"), resp.Str(c.Name),
			resp.Str("pending"), resp.Int(c.IDs.Len()),
			resp.Str("idle"), resp.Int64(max(v.WallNow()-c.Seen, 0)),
		))
	}
	return resp.List(consumers...)
}
