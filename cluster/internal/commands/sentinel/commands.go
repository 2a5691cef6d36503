package sentinel

import (
	"errors"
	"net"
	"strconv"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/commands/info"
	"phonond/cluster/internal/control/rebalance"
	"phonond/redisproto"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

var errNoMaster = resp.Err("ERR No such master with that name")

// commands returns the commands of the Sentinel port. All but FAILOVER answer from memory, because some clients wait
// only 0.1 s.
func (s *Sentinel) commands() []redisproto.Command {
	row := func(
		name string, arity int, syntax, summary string, run func(v *view, args [][]byte) resp.Value,
	) redisproto.Command {
		return redisproto.Command{
			Spec: command.Spec{Name: name, Arity: arity, Flags: command.Local, Syntax: syntax, Summary: summary},
			Run:  func(_ *redisproto.Client, args [][]byte) resp.Value { return run(s.view.Load(), args) },
		}
	}

	named := func(name, summary string, run func(*view, *master) resp.Value) redisproto.Command {
		return row("sentinel|"+name, 3, "name", summary, func(v *view, args [][]byte) resp.Value {
			if m := v.master(string(args[2])); m != nil {
				return run(v, m)
			}
			return errNoMaster
		})
	}
	return []redisproto.Command{
		row("info", -1, "[section [section ...]]", "Describes this sentinel and its masters.", s.info),
		row("role", 1, "", "Returns the role sentinel, and the master names.", role),
		{
			Spec: command.Spec{Name: "sentinel", Arity: -2, Flags: command.Local},
			Subs: []redisproto.Command{
				row("sentinel|get-master-addr-by-name", 3, "name",
					"Returns the host and port of a master.",
					s.masterAddr),
				row("sentinel|masters", 2, "", "Describes all masters.", s.masters),
				row("sentinel|myid", 2, "", "Returns this node's id.", func(*view, [][]byte) resp.Value {
					return resp.Str(info.RedisID(s.Peers.Self))
				}),
				named("master", "Describes a master.", s.master),
				row("sentinel|get-primary-addr-by-name", 3, "name",
					"Valkey's name for GET-MASTER-ADDR-BY-NAME.",
					s.masterAddr),
				row("sentinel|primaries", 2, "", "Valkey's name for MASTERS.", s.masters),
				named("primary", "Valkey's name for MASTER.", s.master),
				named("sentinels", "Describes the other sentinels.", s.sentinels),
				named("replicas", "Describes the replicas of a master.", s.replicas),
				named("slaves", "Same as REPLICAS.", s.replicas),
				named("ckquorum", "Checks whether enough voters respond to elect a master.", checkQuorum),
				s.clients.Restrict(
					named("failover", "Transfers the leadership of a master's group to another node.", s.failover),
					transferCommand),
			},
		},
	}
}

// SENTINEL GET-MASTER-ADDR-BY-NAME name
//
// As in Redis, it also returns a master that is down. Null means an unknown name, for which some libraries ask no other
// sentinel.
func (s *Sentinel) masterAddr(v *view, args [][]byte) resp.Value {
	m := v.master(string(args[2]))
	if m == nil {
		return resp.NullArray
	}
	s.sent.add(m.node, m.group)
	host, port, _ := net.SplitHostPort(m.addr)
	return resp.Strs(host, port)
}

// SENTINEL MASTERS
func (s *Sentinel) masters(v *view, _ [][]byte) resp.Value {
	return resp.ListOf(v.masters, func(m master) resp.Value { return s.master(v, &m) })
}

// SENTINEL MASTER name
func (s *Sentinel) master(v *view, m *master) resp.Value {
	s.sent.add(m.node, m.group)
	flags := "master"
	if m.objectivelyDown() {
		flags = "o_down,master"
	}
	return s.describe(m.instance, m.name, flags,
		"config-epoch", strconv.FormatUint(m.term, 10),
		"num-slaves", strconv.Itoa(len(v.replicasOf(m))),
		"num-other-sentinels", strconv.Itoa(len(v.sentinels)),
		"quorum", strconv.Itoa(m.quorum),
		"role-reported", "master",
		"failover-timeout", millis(electionFactor*s.downAfter()),
		"parallel-syncs", strconv.Itoa(m.voters-1),
	)
}

// SENTINEL SENTINELS name
func (s *Sentinel) sentinels(v *view, _ *master) resp.Value {
	return resp.ListOf(v.sentinels, func(i instance) resp.Value {
		return s.describe(i, info.RedisID(i.node), "sentinel")
	})
}

// SENTINEL REPLICAS name
func (s *Sentinel) replicas(v *view, m *master) resp.Value {
	host, port, _ := net.SplitHostPort(m.addr)
	return resp.ListOf(v.replicasOf(m), func(i instance) resp.Value {
		link := "ok"
		if i.down || m.down {
			link = "err"
		}
		return s.describe(i, i.addr, "slave",
			"master-host", host,
			"master-port", port,
			"master-link-status", link,
			"role-reported", "slave",
		)
	})
}

// describe returns the fields of an instance, and then more. Some clients depend on the order of the first five.
func (s *Sentinel) describe(i instance, name, flags string, more ...any) resp.Value {
	more = append(more, "down-after-milliseconds", millis(s.downAfter()),
		"last-ok-ping-reply", millis(time.Since(i.heard)))
	if i.down {
		flags = "s_down," + flags + ",disconnected"
		more = append(more, "s-down-time", millis(time.Since(i.downSince)))
	}
	host, port, _ := net.SplitHostPort(i.addr)
	first := []any{"name", name, "ip", host, "port", port, "runid", info.RedisID(i.node), "flags", flags}
	return resp.Fields(append(first, more...)...)
}

func millis(d time.Duration) string { return strconv.FormatInt(max(d.Milliseconds(), 0), 10) }

// ROLE
func role(v *view, _ [][]byte) resp.Value {
	names := resp.ListOf(v.masters, func(m master) resp.Value { return resp.Str(m.name) })
	return resp.List(resp.Str("sentinel"), names)
}

// transferCommand is the command of the client port whose permission SENTINEL FAILOVER requires.
const transferCommand = "phonon.transfer-leader"

var (
	errInProgress    = resp.Err("INPROG Failover already in progress")
	errNoReplica     = resp.Err("NOGOODSLAVE No suitable replica to promote")
	errNoCertificate = resp.Err("NOPERM SENTINEL FAILOVER needs a client certificate, but sentinel.tls is off; use phononctl transfer-leader")
)

// SENTINEL FAILOVER name
//
// Unlike Redis, it replies when the failover is complete, so that a stop hook need not poll.
//
// It fails with NOGOODSLAVE if no voter can take over, and logs why; with INPROG while this sentinel runs another
// failover of the group; and with TIMEOUT if the outcome is unknown.
func (s *Sentinel) failover(_ *view, m *master) resp.Value {
	if s.Settings.RESP.TLS.ClientCA != "" && s.Settings.Sentinel.TLS == config.Off {
		return errNoCertificate
	}
	if _, running := s.failovers.LoadOrStore(m.group, true); running {
		return errInProgress
	}
	defer s.failovers.Delete(m.group)
	switch err := s.Leadership.Failover(m.group); {
	case errors.Is(err, rebalance.ErrUnknownOutcome):
		return resp.Failure(err)
	case err != nil:
		s.Log.Warn("SENTINEL FAILOVER failed", "name", m.name, "group", m.group, "error", err)
		return errNoReplica
	}
	s.awaitView(s.Tasks.Ctx, switchTimeout, func(v *view) bool {
		next := v.master(m.name)
		return next == nil || next.term != m.term
	})
	return resp.OK
}

// SENTINEL CKQUORUM name
//
// The group's voters elect its master, so they count as the sentinels, also those without a Sentinel port.
func checkQuorum(_ *view, m *master) resp.Value {
	usable := strconv.Itoa(m.usable) + " usable Sentinels. "
	if m.usable < m.quorum {
		return resp.Err("NOQUORUM " + usable +
			"Not enough available Sentinels to reach the specified quorum for this master. " +
			"Not enough available Sentinels to reach the majority and authorize a failover")
	}
	return resp.Status("OK " + usable + "Quorum and failover authorization can be reached")
}
