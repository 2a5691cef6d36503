package mirrortoredis

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// minTakeoverDelay is how long the node that writes to a mirror must have been silent before another may
// replace it. The nodes themselves wait three seconds.
const minTakeoverDelay = 2500 * time.Millisecond

// takeover is a change of the node that writes a group's keys to the mirror.
type takeover struct {
	at              time.Time
	group, from, to string
}

// mirrorConn identifies the node and group behind a connection to a target.
type mirrorConn struct{ node, group string }

// checkWrites checks the commands that a mirror has executed. Only the node named in a group's cursor (its
// progress hash in the mirror) may write for the group. Another node may replace it only after
// minTakeoverDelay, or after it has removed its name. The map holds the names of write commands.
func checkWrites(calls []call, writes map[string]bool) (list []takeover, wrong []string) {
	who := mirrorConns(calls)
	writer := map[string]string{}
	last := map[string]time.Time{}
	client := ""
	for i, c := range calls {
		if c.client != "lua" { // MONITOR reports a script's commands as "lua": attribute them to the preceding client
			client = c.client
		}
		name := strings.ToLower(c.args[0])
		if name == "multi" {
			// A transaction ends by updating the cursor (progress hash), which names the node that sent it.
			end := i + slices.IndexFunc(calls[i:], func(c call) bool { return strings.EqualFold(c.args[0], "exec") })
			for _, c := range calls[i:max(end, i)] {
				if group, to, ok := cursorMove(c); ok {
					from, me := writer[group], who[client].node
					if quiet := c.at.Sub(last[group]); from != "" && from != me && quiet < minTakeoverDelay {
						wrong = append(wrong, fmt.Sprintf("%s: %s took over %s only %v after a write of %s",
							c.at.Format(time.StampMicro), me, group, quiet, from))
					}
					if from != me && me != "" {
						list = append(list, takeover{at: c.at, group: group, from: from, to: me})
					}
					writer[group], last[group] = to, c.at
				}
			}
		}
		if !writes[name] {
			continue
		}
		if _, _, ok := cursorMove(c); ok {
			continue
		}
		switch me := who[client]; {
		case me.node == "":
			wrong = append(wrong, fmt.Sprintf("%s: %.100q by %s, which never updated a cursor",
				c.at.Format(time.StampMicro), c.args, client))
		case writer[me.group] != me.node && writer[me.group] != "":
			wrong = append(wrong, fmt.Sprintf("%s: %.100q by %s, although %s is the writer of %s",
				c.at.Format(time.StampMicro), c.args, me.node, writer[me.group], me.group))
		}
	}
	return list, wrong
}

// mirrorConns maps client addresses to nodes, using the node name that each connection stores in the mirror.
func mirrorConns(calls []call) map[string]mirrorConn {
	who := map[string]mirrorConn{}
	client := ""
	for _, c := range calls {
		if c.client != "lua" {
			client = c.client
		}
		if group, node, ok := cursorMove(c); ok && node != "" {
			who[client] = mirrorConn{node: node, group: group}
		}
	}
	return who
}

// cursorMove parses an HSET of a group's cursor: the hash that records the progress and the writing node.
func cursorMove(c call) (group, writer string, ok bool) {
	name := strings.ToLower(c.args[0])
	if name != "hset" && name != "hmset" {
		return "", "", false
	}
	_, group, ok = strings.Cut(c.args[1], cursorPrefix)
	for i := 2; i+1 < len(c.args); i += 2 {
		if c.args[i] == "writer" {
			return group, c.args[i+1], ok
		}
	}
	return group, "", false
}

// checkCounters checks that the commands executed by a target never decrease or delete a counter.
func checkCounters(calls []call, writes map[string]bool) (increments int, wrong []string) {
	highest := map[string]int{}
	for _, c := range calls {
		if !writes[strings.ToLower(c.args[0])] || !strings.HasPrefix(c.args[1], counterPrefix) {
			continue
		}
		if len(c.args) > 2 && strings.EqualFold(c.args[0], "set") {
			if n, err := strconv.Atoi(c.args[2]); err == nil && n >= highest[c.args[1]] {
				highest[c.args[1]] = n
				increments++
				continue
			}
		}
		wrong = append(wrong, fmt.Sprintf("%s: %.100q decreases or deletes a counter that was %d",
			c.at.Format(time.StampMicro), c.args, highest[c.args[1]]))
	}
	return increments, wrong
}
