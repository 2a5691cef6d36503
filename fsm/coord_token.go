package fsm

import (
	"fmt"
	"strconv"
	"time"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/holder"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Fencing tokens only ever increase: each grant of a lock has a higher token than all earlier grants of that
// lock, so storage that has seen a token can reject lower ones.
//
// Deletion, expiry, FLUSHALL and snapshots do not reset a group's counter. It starts at the wall time in microseconds
// ([FirstToken]), and a group issues fewer than a million tokens per second. Tokens therefore stay below the wall time,
// and a cluster that is built later starts above them without knowing this one. They also stay below 2^53, up to which
// the floating-point numbers of many clients are exact, until the year 2255.
//
// A group skips past tokens issued elsewhere in three cases, and passes the wall time only if it must:
//
//   - Migration: the source group issues no more tokens for the keys, so its last token is known
//     ([RaiseTokens]).
//   - Recovery: the lost replicas may have issued more tokens ([Machine.BeginEpoch]).
//   - Restore or import: the source cluster may have issued tokens beyond its last known one
//     ([TokensSince], [TokensAfterRestore], [TokensAbove]).
//
// The state does not hold the last token itself, but two numbers: the token is epoch<<48 + counter, modulo 2^64. The
// epoch also fences the log, so every recovery must raise it. That alone would add 2^48 to the token, which is nine
// years of microseconds. The counter therefore goes negative to compensate, by unsigned wraparound. For example, the
// token 6<<48 + 500 has epoch 6 and counter 500. After a recovery that raises it by 100, it has epoch 7 and counter
// 600 - 1<<48.

// tokenBits is the width of the counter in a token.
const tokenBits = 48

// tokenMargin is the gap between the source cluster's last fencing token and our first, after an
// import. If the source stays in use at 10,000 tokens per second, it takes over three years to close the gap.
const tokenMargin = 1 << 40

// maxStartToken is the highest token that a cluster may start from, so that no single operation exhausts the
// token space.
const maxStartToken = 1 << 62

// latestWall is the latest wall time, in Unix ms, from which tokens are derived: the year 2112. It keeps a wrong clock
// from using them up.
const latestWall = 1 << 52 / 1000

// FirstToken returns the token to which a leader raises the counter of a group that has issued none, and whether the
// group is such a one. wall is the wall time in Unix ms.
func FirstToken(m State, wall int64) (token uint64, unused bool) {
	token = tokenAt(min(wall, latestWall))
	return token, m.LastToken() == 1<<tokenBits && token > m.LastToken() // a new group has epoch 1 and counter 0
}

// tokenAt returns the wall time in microseconds, given in Unix ms.
func tokenAt(wall int64) uint64 { return uint64(max(wall, 0)) * 1000 }

// TokensSince returns an upper bound on the fencing tokens that a cluster can have reached, given its highest
// token (last) some time ago. It assumes fewer than a million tokens per second. Because the bound grows with
// time, a second restore of a backup starts above all tokens of the first.
func TokensSince(last uint64, ago time.Duration) uint64 {
	return last + uint64(max(ago.Microseconds(), 0))
}

// TokensAfterRestore returns the lower bound for a cluster's fencing tokens after a restore. last is the highest token
// that the source cluster can have reached.
func TokensAfterRestore(last uint64, now time.Time) (uint64, error) {
	if wall := tokenAt(now.UnixMilli()); last <= wall {
		return wall, nil
	}
	return TokensAbove(last)
}

// TokensAbove returns the lower bound for a cluster's fencing tokens after an import. The argument is
// the highest token of the source cluster.
func TokensAbove(last uint64) (uint64, error) {
	if last > maxStartToken-tokenMargin {
		return 0, fmt.Errorf("fencing token %d is too high: too few tokens would remain above it", last)
	}
	return last + tokenMargin, nil
}

// RaiseTokens is the command that raises a group's token counter.
const RaiseTokens = "move.tokens"

var tokenCommands = cmddef.Group("lock",
	write(RaiseTokens, 2, 0, raiseTokensCmd, "token",
		"Makes all later fencing tokens of the group higher than this one.").
		Flags(command.Internal),
)

func (m *machine) LastToken() uint64 { return m.token(0) }

// token returns the n-th fencing token after the last one issued. The counter overflows into the epoch.
func (m *machine) token(n uint64) uint64 { return m.epoch<<tokenBits + m.counter + n }

// advanceTokens records token as the last fencing token issued; it must not be lower than the current one. If
// that changes the epoch, log entries in flight are ignored, and their requests are retried.
func (m *machine) advanceTokens(token uint64) {
	m.epoch = max(m.epoch, token>>tokenBits)
	m.counter = token - m.epoch<<tokenBits // wraps around if recoveries have taken the epoch past the token
}

// newToken returns a fencing token that is higher than all earlier ones.
func (t *txn) newToken() uint64 {
	t.readsUnversioned()
	return t.keyToken()
}

// raiseTokensCmd implements MOVE.TOKENS token.
func raiseTokensCmd(t *txn, args [][]byte) resp.Value {
	token, err := strconv.ParseUint(string(args[1]), 10, 64)
	if err != nil {
		return errtext.Token
	}
	t.minToken = token
	return resp.OK
}

// Recovery describes the circumstances of a group's recovery: see [Machine.BeginEpoch].
type Recovery struct {
	// Known is the highest token that any group is known to have issued. The recovered replica may have missed a
	// migration that brought keys with higher tokens than its own.
	Known uint64
	// Wall is the wall time in Unix ms.
	Wall int64
	// Generation is the group's new recovery generation.
	Generation uint64
	Migration  LatestMigration
	// Lossless says that the state has every committed entry.
	Lossless bool
}

// tokenAfter returns a token above all that the lost replicas may have issued after state m. Without a plausible wall
// time, that is the first token of the next epoch.
func (m *machine) tokenAfter(r Recovery) uint64 {
	last, now := m.LastToken(), tokenAt(r.Wall)
	if r.Wall <= m.wall || r.Wall > latestWall {
		return (max(r.Known, last)>>tokenBits + 1) << tokenBits
	}
	// The result is at least the wall time, which covers another group's token unless that is ahead of it. In that case
	// a migration may have raised the lost replicas to that token, and they counted on from there.
	if r.Known > now {
		last = max(last, r.Known)
	}
	if m.wall == 0 && last <= now { // no entry has set the wall time yet, so the elapsed time is unknown
		return now
	}
	return max(now, TokensSince(last, time.Duration(r.Wall-m.wall)*time.Millisecond))
}

// RecoveryPoint is the state from which a group was recovered. Whatever its lost replicas wrote after it is lost.
type RecoveryPoint struct{ Epoch, StateVersion uint64 }

func (m *machine) RecoveredFrom() RecoveryPoint { return m.recoveredFrom }

func (m *machine) BeginEpoch(r Recovery) {
	if !m.legacyForgetsRecoveryPoint() {
		m.recoveredFrom = RecoveryPoint{Epoch: m.epoch, StateVersion: m.version}
	}
	if r.Lossless {
		m.raiseEpoch(r) // the higher tokens still fence a holder on the other side, should an operator recover that too
		return
	}
	m.watches = newWatches(m.hasher()) // the lost replicas may have written any key
	m.joinMigration(r.Migration)
	m.invalidateGrants(r)
	for db := range m.ks {
		m.endOpenGenerations(db)
	}
	m.fenceMigration(r)
}

// raiseEpoch raises the epoch and the tokens.
func (m *machine) raiseEpoch(r Recovery) {
	token := m.tokenAfter(r)
	// The epoch must rise, and its first token, epoch<<48, must be at least token. The -1 avoids skipping an epoch if
	// token is exactly such a first token.
	m.epoch = max(m.epoch, (token-1)>>tokenBits) + 1
	m.advanceTokens(token)
}

// invalidateGrants raises the epoch and the tokens, and invalidates what clients hold from before a recovery.
func (m *machine) invalidateGrants(r Recovery) {
	m.raiseEpoch(r)
	m.receipts.evictUpTo(m.clock) // the receipts of lost merges are lost too

	if m.Restoring().Phase < RestorePrepared { // the recovery may have lost staged blocks, so abort the restore
		m.restoring = nil
	}
	for db := range m.ks {
		for _, key := range m.ks[db].lockKeys() {
			m.tx.reset(m, db)
			m.tx.reissueTokens([]byte(key))
			m.tx.commit()
		}
	}
	// Every session counts a loss, which makes its client check its grants again.
	var all []sessionState
	for _, s := range m.sessions.Each {
		all = append(all, s)
	}
	for _, s := range all {
		s.losses++
		m.sessions.Set(s.id, s)
		m.rankSession(&s, true)
	}
}

// reissueTokens replaces the fencing tokens of a lock or semaphore with new ones that no client knows, so that
// earlier grants cannot be renewed, checked or released.
//
// Each grant still excludes other clients until its holder must have noticed the loss: until its TTL runs out,
// or its session would have expired without a keep-alive. A SET NX lock stays with its holder, which does not
// use the token.
func (t *txn) reissueTokens(key []byte) {
	e := t.find(key)
	switch {
	case e == nil: // the key has expired
		return
	case e.lock() == nil:
		changed := *e
		changed.token = t.newToken()
		t.stage(t.db, key, false, changed)
		return
	}
	l := e.lock().withoutExpired(&t.view)
	l.holders.EditAll(func(h *holder.Holder) {
		h.Token = t.newToken()
		if h.Session() != "" {
			noticed := t.now()
			if s := t.session(h.Session()); s != nil {
				noticed += s.ttl
			}
			h.SetSession("")
			if h.Until == 0 || h.Until > noticed {
				h.Until = noticed
			}
		}
	})
	t.putLock(key, l)
}
