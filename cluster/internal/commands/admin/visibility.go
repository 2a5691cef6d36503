package admin

import (
	"slices"
	"strconv"
	"strings"

	"phonond/cluster/internal/commands/backup"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/observe/audit"
	"phonond/redisproto"
	"phonond/redisproto/resp"
)

// viewer is the client for which a reply is built. A key prefix counts as a key.
type viewer interface {
	MayRead(key string) bool
	MayReadAll() bool
	// Reveal returns text that may name any key, or a placeholder if the viewer may not read them all.
	Reveal(text string) string
	audit.Viewer
}

// forViewer declares a command whose reply depends on what the client may read.
func forViewer(name string, arity int, complexity, syntax, summary string,
	run func(v viewer, args [][]byte) resp.Value,
) redisproto.Command {
	cmd := redisproto.AdminCommand(name, arity, complexity, syntax, summary, nil)
	cmd.Run = func(client *redisproto.Client, args [][]byte) resp.Value { return run(client, args) }
	return cmd
}

// HidePrefixes wraps commands so that their errors and advice quote no prefix of a placement rule or a restore that the
// client may not read. Such text comes from the control plane, which knows nothing of users.
func (c *Commands) HidePrefixes(list []redisproto.Command) []redisproto.Command {
	for i := range list {
		c.HidePrefixes(list[i].Subs)
		run := list[i].Run
		if run == nil {
			continue
		}
		list[i].Run = func(client *redisproto.Client, args [][]byte) resp.Value {
			if client.MayReadAll() {
				return run(client, args)
			}
			before := c.prefixes() // the command may end a restore, or remove a rule
			reply := run(client, args)
			var pairs []string
			for _, prefix := range slices.Concat(before, c.prefixes()) {
				if prefix != "" && !client.MayRead(prefix) {
					pairs = append(pairs, strconv.Quote(prefix), redisproto.HiddenText)
				}
			}
			return replaceText(reply, strings.NewReplacer(pairs...))
		}
	}
	return list
}

// prefixes returns the key prefixes that the cluster's metadata names.
func (c *Commands) prefixes() []string {
	s := c.State.Load()
	list := backup.RestoredPrefixes(s.Settings)
	for _, r := range slices.Concat(metadata.PlacementRules(s), metadata.PlacementRules(afterMigration(s))) {
		list = append(list, r.Prefix)
	}
	return list
}

// replaceText returns a copy of v in which r has replaced parts of all strings.
func replaceText(v resp.Value, r *strings.Replacer) resp.Value {
	v.Str = r.Replace(v.Str)
	v.Elems = slices.Clone(v.Elems)
	for i := range v.Elems {
		v.Elems[i] = replaceText(v.Elems[i], r)
	}
	return v
}

// hideMirrorKeys removes the text that may name keys from a node's report on its mirror.
func hideMirrorKeys(v viewer, r mirrorReply) {
	if v.MayReadAll() {
		return
	}
	for i := range r.Copies {
		r.Copies[i].Error = v.Reveal(r.Copies[i].Error)
	}
	for i := range r.Compared {
		found := &r.Compared[i]
		found.Error = v.Reveal(found.Error)
		found.Examples, found.UncoveredExamples = nil, nil
	}
}
