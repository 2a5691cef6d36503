// Package backupdiff compares two backups, so that tests can check a restored cluster against its source. It
// reads only backup files, and never contacts a cluster.
package backupdiff

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"phonond/cmd/phononctl/backup"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

var table = fsm.DataCommands()

// Content is what a backup contains.
type Content struct {
	Token  uint64 // the highest fencing token
	TimeMs int64  // when the backup copied its first region, in Unix ms
	keys   map[name]entry
}

type name struct {
	db  int
	key string
}

// entry is the state of one key.
type entry struct {
	value   string
	holders string // the lock's holders with their fencing tokens
	ttl     int64  // ms until the key or its first grant expires; 0 for never
}

// Read reads a backup.
func Read(file io.Reader) (*Content, error) {
	c := &Content{keys: map[name]entry{}}
	// A fixed seed makes DUMP list a hash's fields in the same order for both backups.
	m := fsm.New(fsm.Config{Group: "content", Table: table})
	if err := apply(m, 0, fsm.SetLevel, strconv.Itoa(feature.Highest)); err != nil {
		return nil, err
	}
	lastFlush := m.Read(table.Call(fsm.RestoreLastFlush)).Str
	begin := func(g backup.Group) {
		c.Token = max(c.Token, g.Token)
		if c.TimeMs == 0 {
			c.TimeMs = g.TimeMs
		}
	}
	err := backup.Read(file, begin, func(b fsm.Block) error {
		items, err := b.Items()
		if err != nil {
			return err
		}
		raw := []byte(nil)
		for _, i := range items {
			c.keys[name{db: i.DB, key: string(i.Key)}] = entry{}
			raw = append(raw, i.Raw...)
		}
		return apply(m, c.TimeMs, fsm.RestoreKeys, lastFlush, string(raw))
	})
	for n := range c.keys {
		c.keys[n] = inspect(m, n)
	}
	return c, err
}

// apply applies a command as the next log entry, at the given Unix time in ms.
func apply(m fsm.Machine, wall int64, args ...string) error {
	done, err := m.Apply(m.Index()+1, 1, &oplog.Entry{
		Epoch:    m.Epoch(),
		Term:     1,
		Stamp:    1,
		Wall:     wall,
		Requests: []oplog.Request{{Kind: oplog.FromLeader, Calls: []command.Call{table.Call(args...)}}},
	})
	if err == nil && done[0].Replies[0].IsError() {
		err = errors.New(done[0].Replies[0].Str)
	}
	return err
}

func inspect(m fsm.Machine, n name) (e entry) {
	query := func(args ...string) resp.Value {
		call := table.Call(append(args, n.key)...)
		call.DB = n.db
		return m.Read(call)
	}
	e.value = query("dump").Str
	e.ttl = max(query("pttl").Int, 0)
	info := query("lock.info")
	if info.IsError() {
		return e // LOCK.INFO rejects a key whose type cannot be a lock
	}
	for _, h := range info.Field("holders").Elems {
		e.holders += fmt.Sprint(h.Field("owner").Str, " ", h.Field("token").Int, "; ")
		if ends := h.Field("expires-in-ms").Int; ends > 0 && (e.ttl == 0 || ends < e.ttl) {
			e.ttl = ends
		}
		if h.Field("session").Str != "" && e.ttl == 0 {
			e.ttl = 1 // treat as expiring: after a restore, no client keeps the holder's session alive
		}
	}
	return e
}

// Differences lists the keys that differ between c and a later backup, taken from the restored cluster. It
// ignores keys that have expired meanwhile.
func (c *Content) Differences(restored *Content) (list []string) {
	passed := restored.TimeMs - c.TimeMs
	for n, e := range c.keys {
		got, ok := restored.keys[n]
		switch {
		case ok && got.value == e.value && got.holders == e.holders:
		case e.ttl > 0 && e.ttl <= passed:
		case !ok:
			list = append(list, fmt.Sprintf("database %d: %q is missing", n.db, n.key))
		default:
			list = append(list, fmt.Sprintf("database %d: restored key %q is %.50q, held by %q, want %.50q, held by %q",
				n.db, n.key, got.value, got.holders, e.value, e.holders))
		}
	}
	for n := range restored.keys {
		if _, ok := c.keys[n]; !ok {
			list = append(list, fmt.Sprintf("database %d: %q is not in the source", n.db, n.key))
		}
	}
	slices.Sort(list)
	return list
}

// Check returns an error if the restored cluster's keys differ, or if its fencing tokens do not continue above
// the source's.
func (c *Content) Check(restored *Content) error {
	if len(c.keys) == 0 {
		return errors.New("the backup has no keys")
	}
	if restored.Token <= c.Token {
		return fmt.Errorf("the restored cluster's fencing token %d is not above the source's %d", restored.Token, c.Token)
	}
	if list := c.Differences(restored); len(list) > 0 {
		return fmt.Errorf("%d keys differ, such as\n%s", len(list), strings.Join(list[:min(len(list), 10)], "\n"))
	}
	return nil
}
