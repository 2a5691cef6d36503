package redisproto

import (
	"bytes"
	"slices"
	"strings"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// persistenceCommands returns Redis's persistence and replication commands. They are stubs or fail: every
// acknowledged write is already on a quorum's disks, and no node follows a Redis master.
func persistenceCommands() []Command {
	const admin = command.Local | command.NoScript | command.Admin
	const aboutMaster = "NO ONE"
	return []Command{
		categories(newCommand("lastsave", 1, anyState|command.Fast, lastSave, "1.0.0", "O(1)", "",
			"Returns the current time: every acknowledged write is on disk."),
			"admin", "dangerous"),
		newCommand("save", 1, admin|command.NoMulti, save, "1.0.0", "O(1)", "",
			"Always fails: every acknowledged write is on disk, and phononctl backup writes a file.").
			Unaudited(),
		newCommand("bgsave", -1, admin, save, "1.0.0", "O(1)", "[SCHEDULE]",
			"Always fails: every acknowledged write is on disk, and phononctl backup writes a file.").
			Unaudited(),
		newCommand("bgrewriteaof", 1, admin, bgrewriteaof, "1.0.0", "O(1)", "",
			"Does nothing: nodes compact their logs automatically.").
			Unaudited(),
		newCommand("shutdown", -1, clientOnly|command.Admin|command.NoMulti|command.AllowBusy, shutdown, "1.0.0",
			"O(1)",
			"[NOSAVE|SAVE] [NOW] [FORCE] [ABORT]",
			"Always fails: stop a node with a signal."),
		newCommand("replicaof", 3, admin|command.Stale, replicaOf, "5.0.0", "O(1)", aboutMaster,
			"Accepts only NO ONE: every node accepts writes."),
		newCommand("slaveof", 3, admin|command.Stale, replicaOf, "1.0.0", "O(1)", aboutMaster,
			"The old name of REPLICAOF."),
	}
}

// LASTSAVE
func lastSave(*Client, [][]byte) resp.Value { return resp.Int64(time.Now().Unix()) }

// replyOK implements the commands that have nothing to do, such as ACL SAVE.
func replyOK(*Client, [][]byte) resp.Value { return resp.OK }

// SAVE, BGSAVE [SCHEDULE]
//
// They fail, because a backup script takes success to mean that there is a file to copy.
func save(_ *Client, args [][]byte) resp.Value {
	if len(args) > 2 || len(args) == 2 && !bytes.EqualFold(args[1], []byte("SCHEDULE")) {
		return resp.ErrSyntax
	}
	return resp.Err("ERR phonond writes no RDB file. Every acknowledged write is on disk already; for a backup, run phononctl backup.")
}

// BGREWRITEAOF
func bgrewriteaof(c *Client, _ [][]byte) resp.Value {
	if c.tx.executing {
		return resp.Status("Background append only file rewriting scheduled")
	}
	return resp.Status("Background append only file rewriting started")
}

// SHUTDOWN [NOSAVE|SAVE] [NOW] [FORCE] [ABORT]
func shutdown(_ *Client, args [][]byte) resp.Value {
	for _, arg := range args[1:] {
		if !slices.Contains([]string{"NOSAVE", "SAVE", "NOW", "FORCE", "ABORT"}, strings.ToUpper(string(arg))) {
			return resp.ErrSyntax
		}
	}
	if len(args) == 2 && bytes.EqualFold(args[1], []byte("ABORT")) {
		return resp.Err("ERR No shutdown in progress.")
	}
	return resp.Err("ERR Errors trying to SHUTDOWN. Stop the node with a signal, such as SIGTERM.")
}

// REPLICAOF NO ONE, SLAVEOF NO ONE
func replicaOf(_ *Client, args [][]byte) resp.Value {
	if bytes.EqualFold(args[1], []byte("NO")) && bytes.EqualFold(args[2], []byte("ONE")) {
		return resp.OK
	}
	return resp.Err("ERR REPLICAOF not allowed. Nodes replicate with Raft and cannot follow a Redis master.")
}
