package fsm

import (
	"math"

	"phonond/redisproto/resp"
)

// streamInfoEntries is how many entries XINFO STREAM key FULL shows without COUNT.
const streamInfoEntries = 10

func xinfoStreamCmd(v *view, args [][]byte) resp.Value {
	s, errReply := v.existingStream(args[2], resp.ErrNoSuchKey)
	if errReply.IsError() {
		return errReply
	}
	count, full := int64(streamInfoEntries), len(args) > 3
	switch {
	case len(args) != 3 && len(args) != 4 && len(args) != 6, full && !is(args[3], "FULL"), len(args) == 6 && !is(args[4], "COUNT"):
		return errSubcommandSyntax("XINFO", args)
	case len(args) == 6:
		n, ok := parseInt(args[5])
		if !ok {
			return resp.ErrNotInteger
		}
		if count = n; n < 0 {
			count = streamInfoEntries
		} else if n == 0 {
			count = math.MaxInt64
		}
	}
	pairs := []resp.Value{
		resp.Str("length"), resp.Int(s.n),
		resp.Str("radix-tree-keys"), resp.Int(s.blocks.Len()),
		resp.Str("radix-tree-nodes"), resp.Int(s.blocks.Len() + 1),
		resp.Str("last-generated-id"), s.last.reply(),
		resp.Str("max-deleted-entry-id"), s.maxDeleted.reply(),
		resp.Str("entries-added"), resp.Int64(int64(s.added)),
		resp.Str("recorded-first-entry-id"), s.first().reply(),
	}
	if full {
		return resp.Pairs(append(pairs,
			resp.Str("entries"), resp.List(s.entries(streamID{}, maxStreamID, count, false)...),
			resp.Str("groups"), s.fullGroups(count))...)
	}
	one := func(back bool) resp.Value {
		if list := s.entries(streamID{}, maxStreamID, 1, back); len(list) > 0 {
			return list[0]
		}
		return resp.Null
	}
	return resp.Pairs(append(pairs, resp.Str("groups"), resp.Int(s.groups.Len()), resp.Str("first-entry"), one(false), resp.Str("last-entry"), one(true))...)
}

// fullGroups describes the consumer groups for XINFO STREAM FULL, with up to count pending entries per list.
func (s stream) fullGroups(count int64) resp.Value {
	groups := []resp.Value{}
	for g := range s.groups.Scan {
		pending := []resp.Value{}
		g.pending.Scan(func(p pendingEntry) bool {
			pending = append(pending, resp.List(p.id.reply(), resp.Str(p.consumer), resp.Int64(p.at), resp.Int64(p.count)))
			return int64(len(pending)) < count
		})
		consumers := []resp.Value{}
		for c := range g.consumers.Scan {
			own := []resp.Value{}
			c.ids.Scan(func(id streamID) bool {
				p, _ := g.pending.Get(pendingEntry{id: id})
				own = append(own, resp.List(id.reply(), resp.Int64(p.at), resp.Int64(p.count)))
				return int64(len(own)) < count
			})
			consumers = append(consumers, resp.Pairs(
				resp.Str("name"), resp.Str(c.name), resp.Str("seen-time"), resp.Int64(c.seen),
				resp.Str("pel-count"), resp.Int(c.ids.Len()), resp.Str("pending"), resp.List(own...)))
		}
		read, lag := s.progress(g)
		groups = append(groups, resp.Pairs(
			resp.Str("name"), resp.Str(g.name), resp.Str("last-delivered-id"), g.last.reply(), resp.Str("entries-read"), read, resp.Str("lag"), lag,
			resp.Str("pel-count"), resp.Int(g.pending.Len()), resp.Str("pending"), resp.List(pending...), resp.Str("consumers"), resp.List(consumers...)))
	}
	return resp.List(groups...)
}

// progress returns a group's entries-read and lag replies, which are nil if unknown.
func (s stream) progress(g *streamGroup) (read, lag resp.Value) {
	read, lag = resp.Null, resp.Null
	if g.read != unknownRead {
		read = resp.Int64(g.read)
	}
	if n, ok := s.lag(g); ok {
		lag = resp.Int64(n)
	}
	return read, lag
}

func xinfoGroupsCmd(v *view, args [][]byte) resp.Value {
	s, errReply := v.existingStream(args[2], resp.ErrNoSuchKey)
	if errReply.IsError() {
		return errReply
	}
	groups := []resp.Value{}
	for g := range s.groups.Scan {
		read, lag := s.progress(g)
		groups = append(groups, resp.Pairs(
			resp.Str("name"), resp.Str(g.name), resp.Str("consumers"), resp.Int(g.consumers.Len()), resp.Str("pending"), resp.Int(g.pending.Len()),
			resp.Str("last-delivered-id"), g.last.reply(), resp.Str("entries-read"), read, resp.Str("lag"), lag))
	}
	return resp.List(groups...)
}

func xinfoConsumersCmd(v *view, args [][]byte) resp.Value {
	s, errReply := v.existingStream(args[2], resp.ErrNoSuchKey)
	if errReply.IsError() {
		return errReply
	}
	g := s.group(string(args[3]))
	if g == nil {
		return errNoGroupIn(args[2], args[3])
	}
	consumers := []resp.Value{}
	for c := range g.consumers.Scan {
		consumers = append(consumers, resp.Pairs(
			resp.Str("name"), resp.Str(c.name), resp.Str("pending"), resp.Int(c.ids.Len()), resp.Str("idle"), resp.Int64(max(v.wallNow()-c.seen, 0))))
	}
	return resp.List(consumers...)
}
