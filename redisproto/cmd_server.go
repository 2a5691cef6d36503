package redisproto

import (
	"bytes"
	"fmt"
	"net/netip"
	"runtime/debug"
	"runtime/metrics"
	"strconv"
	"strings"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// serverCommands returns the commands about this node.
func serverCommands() []Command {
	const admin = clientOnly | command.Admin
	const scriptableAdmin = anyState | command.Admin
	group := func(rows ...Command) []Command {
		for i := range rows {
			rows[i].Group = "server"
		}
		return rows
	}
	return group(append(persistenceCommands(),
		categories(newCommand("role", 1, clientOnly|command.Fast, role, "2.8.12", "O(1)", "",
			"Reports master, because every node accepts writes. With sentinel.replicas, resp.replica_listen reports slave."),
			"admin", "dangerous"),
		earlyCommand("lolwut", -1, command.Local|command.ReadOnly|command.Fast, lolwut, "5.0.0", "O(1)",
			"[VERSION version]",
			"Shows the Redis version that this server is compatible with."),
		newCommand("debug", -2, admin, debugCmd, "1.0.0", "O(1)", "SLEEP seconds",
			"Sleeps. Rejected unless enabled in the node's configuration."),
		Command{
			Spec: container("module", -2, "server", "4.0.0", "Accepted for compatibility: modules are not supported."),
			Subs: []Command{
				newCommand("module|list", 2, command.Local|command.NoScript|command.Admin, moduleList, "4.0.0", "O(1)",
					"", "Always an empty list.").
					Unaudited(),
				newCommand("module|load", -3, command.Local|command.NoScript|command.Admin, moduleLoad, "4.0.0", "O(1)",
					"path [arg [arg ...]]",
					"Always fails: modules are not supported."),
				newCommand("module|loadex", -3, command.Local|command.NoScript|command.Admin, moduleLoad, "7.0.0", "O(1)",
					"path [CONFIG name value [CONFIG name value ...]] [ARGS arg [arg ...]]",
					"Always fails: modules are not supported."),
				newCommand("module|unload", 3, command.Local|command.NoScript|command.Admin, moduleLoad, "4.0.0", "O(1)",
					"name",
					"Always fails: modules are not supported."),
			},
		},
		Command{
			Spec: container("slowlog", -2, "server", "2.2.12", "Inspects this node's slow log."),
			Subs: []Command{
				newCommand("slowlog|get", -2, scriptableAdmin, slowlogGet, "2.2.12", "O(M)", "[count]",
					"Shows the last slow commands.").
					Unaudited(),
				newCommand("slowlog|len", 2, scriptableAdmin, slowlogLen, "2.2.12", "O(1)", "",
					"Counts the entries of the slow log.").
					Unaudited(),
				newCommand("slowlog|reset", 2, scriptableAdmin, slowlogReset, "2.2.12", "O(M)", "", "Empties the slow log."),
			},
		},
		Command{
			Spec: container("latency", -2, "server", "2.8.13", "Inspects command latency on this node."),
			Subs: []Command{
				newCommand("latency|doctor", 2, admin, latencyDoctor, "2.8.13", "O(1)", "",
					"Returns a human-readable latency report.").
					Unaudited(),
				newCommand("latency|graph", 3, admin, latencyGraph, "2.8.13", "O(1)", "event",
					"Draws the samples of an event.").
					Unaudited(),
				newCommand("latency|histogram", -2, admin, latencyHistogram, "7.0.0", "O(M)", "[command [command ...]]",
					"Returns the latency distribution of commands.").
					Unaudited(),
				newCommand("latency|history", 3, admin, latencyHistory, "2.8.13", "O(1)", "event",
					"Shows the samples of an event.").
					Unaudited(),
				newCommand("latency|latest", 2, admin, latencyLatest, "2.8.13", "O(M)", "",
					"Shows the last sample of every event.").
					Unaudited(),
				newCommand("latency|reset", -2, admin, latencyReset, "2.8.13", "O(M)", "[event [event ...]]",
					"Deletes the samples of events."),
			},
		},
		Command{
			Spec: container("script", -2, "scripting", "2.6.0", "Manages Lua scripts."),
			Subs: []Command{
				newCommand("script|debug", 3, command.Local|command.NoScript, scriptDebug, "3.2.0", "O(1)",
					"YES|SYNC|NO",
					"Accepts only NO: script debugging is not supported."),
			},
		},
		Command{
			Spec: container("memory", -2, "server", "4.0.0", "Inspects memory usage."),
			Subs: []Command{
				newCommand("memory|doctor", 2, command.Local, memoryDoctor, "4.0.0", "O(1)", "",
					"Returns a human-readable memory report for this node."),
				newCommand("memory|malloc-stats", 2, command.Local, memoryMallocStats, "4.0.0", "O(1)", "",
					"Shows allocator statistics."),
				newCommand("memory|purge", 2, command.Local, memoryPurge, "4.0.0", "O(1)", "",
					"Returns free memory to the operating system."),
				newCommand("memory|stats", 2, command.Local, memoryStats, "4.0.0", "O(1)", "",
					"Shows what this node's memory is used for."),
			},
		},
	)...)
}

// MODULE LIST
func moduleList(*Client, [][]byte) resp.Value { return resp.EmptyArray }

// MODULE LOAD, MODULE LOADEX, MODULE UNLOAD
//
// These are rejected, because foreign code could make replicas diverge.
func moduleLoad(*Client, [][]byte) resp.Value {
	return resp.Err("ERR MODULE command not allowed. This server runs no modules.")
}

// SCRIPT DEBUG YES|SYNC|NO
func scriptDebug(c *Client, args [][]byte) resp.Value {
	switch mode := strings.ToUpper(string(args[2])); {
	case c.tx.executing:
		return resp.Err("ERR SCRIPT DEBUG must be called outside a pipeline")
	case mode == "NO":
		return resp.OK
	case mode == "YES" || mode == "SYNC":
		return resp.Err("ERR SCRIPT DEBUG is not supported, because scripts may run on another node")
	}
	return resp.Err("ERR Use SCRIPT DEBUG YES/SYNC/NO")
}

// ROLE
//
// The reply is ["master", offset, replicas] or ["slave", host, port, state, offset]. The replication offset is always
// 0.
func role(c *Client, _ [][]byte) resp.Value {
	if host, port, replica := c.ReplicaOf(); replica {
		number, _ := strconv.Atoi(port)
		return resp.List(resp.Str("slave"), resp.Str(host), resp.Int(number), resp.Str("connected"), resp.Int(0))
	}
	return resp.List(resp.Str("master"), resp.Int(0), resp.EmptyArray)
}

// LOLWUT [VERSION version]
func lolwut(c *Client, _ [][]byte) resp.Value {
	return verbatim("Redis ver. " + c.srv.cfg.Version + "\n")
}

// maxSleep bounds DEBUG SLEEP.
const maxSleep = time.Hour

// DEBUG SLEEP seconds
func debugCmd(c *Client, args [][]byte) resp.Value {
	if allowed := c.srv.cfg.Debug; allowed != "yes" && (allowed != "local" || !isLocal(c.addr)) {
		return resp.Err(`ERR DEBUG command not allowed. If the enable-debug-command option is set to "local", you can run it ` +
			`from a local connection, otherwise you need to set this option in the configuration file, and then restart the server.`)
	}
	switch sub := args[1]; {
	case bytes.EqualFold(sub, []byte("SLEEP")) && len(args) == 3:
		seconds, err := strconv.ParseFloat(string(args[2]), 64)
		if err != nil || !(seconds > 0) { // the negated comparison also rejects NaN
			return resp.OK
		}
		select {
		case <-time.After(min(time.Duration(min(seconds, maxSleep.Seconds())*float64(time.Second)), maxSleep)):
		case <-c.ctx.Done():
		}
		return resp.OK
	case bytes.EqualFold(sub, []byte("HELP")) && len(args) == 2:
		var lines []resp.Value
		for _, line := range []string{"DEBUG <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
			"SLEEP <seconds>", "    Wait before the next command of this connection.", "HELP", "    Print this help."} {
			lines = append(lines, resp.Status(line))
		}
		return resp.List(lines...)
	}
	return errSubcommand([][]byte{args[0], echo(args[1], maxEcho)})
}

// isLocal reports whether a client's address is on this machine.
func isLocal(addr string) bool {
	ap, err := netip.ParseAddrPort(addr)
	return err != nil || ap.Addr().Unmap().IsLoopback() // an address without a port is a Unix socket
}

// Memory is the memory that the process uses, in bytes.
type Memory struct {
	Heap     int64 // heap objects, including uncollected garbage
	Live     int64 // objects that survived the last garbage collection
	Idle     int64 // free heap memory
	Overhead int64 // goroutine stacks and Go runtime metadata
	Mapped   int64 // all memory obtained from the operating system
}

// ReadMemory returns the current memory use without stopping the world.
func ReadMemory() Memory {
	const (
		objects = iota
		unused
		free
		released
		total
		live
	)
	samples := []metrics.Sample{
		objects:  {Name: "/memory/classes/heap/objects:bytes"},
		unused:   {Name: "/memory/classes/heap/unused:bytes"},
		free:     {Name: "/memory/classes/heap/free:bytes"},
		released: {Name: "/memory/classes/heap/released:bytes"},
		total:    {Name: "/memory/classes/total:bytes"},
		live:     {Name: "/gc/heap/live:bytes"},
	}
	metrics.Read(samples)

	size := func(sample int) int64 { return int64(samples[sample].Value.Uint64()) }
	m := Memory{
		Heap:   size(objects),
		Live:   size(live),
		Idle:   size(unused) + size(free),
		Mapped: size(total) - size(released),
	}
	m.Overhead = m.Mapped - m.Heap - m.Idle
	return m
}

// MEMORY DOCTOR
func memoryDoctor(*Client, [][]byte) resp.Value {
	m := ReadMemory()
	return verbatim(fmt.Sprintf("This node uses %d MiB: %d MiB for data and uncollected garbage, %d MiB of free heap, "+
		"%d MiB of runtime overhead. Freed memory is released gradually; MEMORY PURGE releases it now. MEMORY USAGE shows the size of a key.\n",
		m.Mapped>>20, m.Heap>>20, m.Idle>>20, m.Overhead>>20))
}

// MEMORY MALLOC-STATS
func memoryMallocStats(*Client, [][]byte) resp.Value {
	var b strings.Builder
	for _, d := range metrics.All() {
		if strings.HasPrefix(d.Name, "/memory/classes/") || strings.HasPrefix(d.Name, "/gc/") {
			s := []metrics.Sample{{Name: d.Name}}
			metrics.Read(s)
			if s[0].Value.Kind() == metrics.KindUint64 {
				fmt.Fprintf(&b, "%s %d\n", d.Name, s[0].Value.Uint64())
			}
		}
	}
	return verbatim(b.String())
}

// MEMORY PURGE
func memoryPurge(*Client, [][]byte) resp.Value {
	debug.FreeOSMemory()
	return resp.OK
}

// MEMORY STATS
//
// The figures come from the Go runtime, which cannot attribute memory by purpose as Redis does.
func memoryStats(c *Client, _ [][]byte) resp.Value {
	m := ReadMemory()
	peak := max(c.srv.peakMemory.Load(), m.Heap)
	c.srv.peakMemory.Store(peak)
	ratio := func(a, b int64) resp.Value {
		return resp.Value{Kind: resp.Double, Str: strconv.FormatFloat(float64(a)/float64(max(b, 1)), 'g', 6, 64)}
	}
	return resp.Pairs(
		resp.Str("peak.allocated"), resp.Int64(peak),
		resp.Str("total.allocated"), resp.Int64(m.Heap),
		resp.Str("replication.backlog"), resp.Int(0),
		resp.Str("clients.slaves"), resp.Int(0),
		resp.Str("overhead.total"), resp.Int64(m.Overhead),
		resp.Str("dataset.bytes"), resp.Int64(m.Heap),
		resp.Str("allocator.allocated"), resp.Int64(m.Heap),
		resp.Str("allocator.active"), resp.Int64(m.Heap+m.Idle),
		resp.Str("allocator.resident"), resp.Int64(m.Mapped),
		resp.Str("fragmentation"), ratio(m.Mapped, m.Heap),
		resp.Str("fragmentation.bytes"), resp.Int64(m.Mapped-m.Heap),
	)
}
