package sentinel

import (
	"errors"
	"strconv"

	"phonond/cluster/config"
	"phonond/cluster/rebalance"
	"phonond/redisproto/resp"
)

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
func (s *Sentinel) failover(_ *view, m *master) resp.Value {
	if s.Settings.RESP.TLS.ClientCA != "" && s.Settings.Sentinel.TLS == config.Off {
		return errNoCertificate
	}
	if _, running := s.failovers.LoadOrStore(m.group, true); running {
		return errInProgress
	}
	defer s.failovers.Delete(m.group)
	switch err := s.Transfer(m.group); {
	case errors.Is(err, rebalance.ErrUnknownOutcome):
		return resp.Err("TIMEOUT " + err.Error())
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
		return resp.Err("NOQUORUM " + usable + "Not enough available Sentinels to reach the specified quorum for this master. " +
			"Not enough available Sentinels to reach the majority and authorize a failover")
	}
	return resp.Status("OK " + usable + "Quorum and failover authorization can be reached")
}
