package upgrade

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// makeGolden writes keys of all kinds to a two-node cluster, one node for each log store, and saves its data
// directories and replies as name.tar.gz and name.txt.
func makeGolden(ctx context.Context, program, dir, name string) error {
	c, err := proctest.Start(ctx, proctest.GoldenCluster(program, dir))
	if err != nil {
		return err
	}
	defer c.Close()
	n := c.Nodes()[0]
	conn, err := n.Dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	var tokens []string
	write := func(round string) error {
		v, err := conn.Must("SESSION.OPEN", "86400000", "ID", round, "NAME", "worker", "META", "host-1")
		if err != nil {
			return err
		}
		redisCommands := strings.Split(strings.ReplaceAll(keysOfAllTypes, "ROUND", round), "\n")
		for _, command := range append(phonondCommands(v.Str, round), redisCommands...) {
			replies, err := conn.Inline(command)
			if err != nil {
				return err
			}
			v := replies[0]
			if v.IsError() {
				return fmt.Errorf("%s: %s", command, v.Str)
			}
			name, rest, _ := strings.Cut(command, " ")
			if strings.HasSuffix(name, ".ACQUIRE") && name != "REF.ACQUIRE" && v.Kind == resp.Array {
				key, _, _ := strings.Cut(rest, " ")
				tokens = append(tokens, fmt.Sprintf("%s.CHECK %s %d", strings.TrimSuffix(name, ".ACQUIRE"), key, v.Elems[0].Int))
			}
		}
		tokens = append(tokens, "SESSION.INFO "+v.Str)
		return nil
	}
	if err := write("old"); err != nil {
		return err
	}
	for i := range 100 { // enough writes for a snapshot
		for _, key := range []string{"counter", "other"} {
			if _, err := conn.Must("INCR", key); err != nil {
				return fmt.Errorf("%d: %w", i, err)
			}
		}
	}
	for _, n := range c.Nodes() {
		if err := proctest.Until(ctx, func() error {
			if found := len(n.Snapshots("*")); found < 2 {
				return fmt.Errorf("node %s has %d snapshots, want 2", n.ID, found)
			}
			return nil
		}); err != nil {
			return err
		}
	}
	if err := write("new"); err != nil { // entries after the snapshot
		return err
	}
	if _, err := c.AwaitConvergence(ctx); err != nil {
		return err
	}
	reads, err := readers(conn)
	if err != nil {
		return err
	}
	text, err := conn.Transcript(append(reads, tokens...))
	if err != nil {
		return err
	}
	if err := c.Close(); err != nil {
		return err
	}
	if err := os.WriteFile(name+".txt", []byte(text), 0o644); err != nil {
		return err
	}
	file, err := filepath.Abs(name + ".tar.gz")
	if err != nil {
		return err
	}
	pack := exec.CommandContext(ctx, "tar", "--sparse", "--owner=0", "--group=0", "--exclude=lock", "-czf", file)
	for _, n := range c.Nodes() {
		pack.Args = append(pack.Args, n.ID)
	}
	pack.Dir, pack.Env = dir, append(os.Environ(), "GZIP=-9")
	return proctest.Run(pack)
}

// readers returns commands that read all keys.
func readers(c *proctest.Conn) (commands []string, err error) {
	for _, db := range []string{"1", "0"} {
		if _, err := c.Must("SELECT", db); err != nil {
			return nil, err
		}
		keys, err := c.Must("KEYS", "*")
		if err != nil {
			return nil, err
		}
		commands = append(commands, "SELECT "+db, "DBSIZE")
		var names []string
		for _, k := range keys.Elems {
			names = append(names, k.Str)
		}
		slices.Sort(names)
		for _, key := range names {
			v, err := c.Must("TYPE", key)
			if err != nil {
				return nil, err
			}
			commands = append(commands, "TYPE "+key, "OBJECT ENCODING "+key, "PTTL "+key, "LOCK.INFO "+key)
			if read := readerOf[v.Str]; read != "" {
				commands = append(commands, fmt.Sprintf(read, key))
			}
		}
	}
	return append(commands, "SEM.INFO old:permits", "SEM.INFO new:permits", "REF.INFO User.old", "REF.INFO User.new",
		"SCRIPT EXISTS 8cd00688c05c46bde4a2e60658ef20a2e5c0b248"), nil
}

// readerOf has, for each type, the format of the command that reads a whole value.
var readerOf = map[string]string{
	"string": "GET %s",
	"hash":   "HGETALL %s",
	"list":   "LRANGE %s 0 -1",
	"set":    "SORT %s ALPHA",
	"zset":   "ZRANGE %s 0 -1 WITHSCORES",
}

const keysOfAllTypes = `SET ROUND:string value
SET ROUND:number 12345
SET ROUND:expires soon EX 3600000
SETBIT ROUND:bits 100 1
APPEND ROUND:string \x00\xff
HSET ROUND:hash field value other 1.5
PEXPIRE ROUND:hash 7200000000
RPUSH ROUND:list a b c 1
LPOP ROUND:list
SADD ROUND:set 1 2 3
SADD ROUND:members a b 3
ZADD ROUND:zset 1 a 2.5 b -inf c
MULTI
SET {ROUND}:x 1
INCR {ROUND}:x
EXEC
SET ROUND:gone x
DEL ROUND:gone
SELECT 1
SET ROUND:elsewhere "in database 1"
SELECT 0`
