package fsm

import (
	"strconv"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/holder"
	"phonond/fsm/internal/oldlevel"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// How stored entries replay on locks and fencing tokens. "Up to" names the last release whose entries need each piece.

// Up to 0.2.1: LOCK.FORCE is logged under its own name instead of [lockRevoke]. It then revokes any string, and puts
// its value into the audit record.
func legacyForceCmd(t *txn, args [][]byte) resp.Value {
	return t.force(args, true)
}

// legacySetRemovesLock reports whether a SET of the name of a holder removes the lock, as any other value does.
//
// Up to 0.4.0: always. Up to 0.5.0: unless owner is the oldest holder, which is the one that GET shows.
func (v *view) legacySetRemovesLock(oldest *holder.Holder, owner string) bool {
	if oldest.Owner == owner {
		return !v.hasLevel(oldlevel.Attempts)
	}
	return !v.hasLevel(oldlevel.Owners)
}

// Up to 0.5.0: a command on the key of a shared lock or a semaphore sets the expiry of all its grants.
func (v *view) legacySharedExpiry() bool { return !v.hasLevel(oldlevel.Owners) }

// Up to 0.5.0: the name of an expired reader passes a comparison with the lock's value.
func (v *view) legacyMatchesExpiredReader() bool { return !v.hasLevel(oldlevel.Owners) }

// Up to 0.5.0: the name of an expired reader stays the lock's value until the lock next changes.
func (m *machine) legacyKeepsExpiredReader() bool { return m.level < oldlevel.Owners }

// Up to 0.7.0: a SET of another value than a reader's name replaces a shared lock or a semaphore.
func (v *view) legacySetRevokesGrants() bool { return !v.hasLevel(feature.KeptGrants) }

// Up to 0.7.0: SEM.ACQUIRE fails if its LIMIT is not the semaphore's.
func (v *view) legacyFixedLimit() bool { return !v.hasLevel(feature.ChangingLimits) }

// Up to 0.2.1: entries have TOKEN.RAISE instead of [RaiseTokens].
var legacyTokenCommands = cmddef.Group("lock",
	write("token.raise", 2, 0, raiseInEpochCmd, "token",
		"Raises the token counter within the group's epoch.").
		Flags(command.Internal),
)

// raiseInEpochCmd implements TOKEN.RAISE token.
func raiseInEpochCmd(t *txn, args [][]byte) resp.Value {
	token, err := strconv.ParseUint(string(args[1]), 10, 64)
	last := t.machine().token(t.tokens)
	middleOfEpoch := t.machine().epoch<<tokenBits + 1<<(tokenBits-1)
	switch {
	case err != nil:
		return errtext.Token
	case token <= last:
	case token >= middleOfEpoch:
		return errtext.TokenTooHigh(string(args[1]), last)
	default:
		t.tokens += token - last
	}
	return resp.Int64(int64(max(token, last)))
}

// Up to 0.7.0: nodes lack FOREMOST.AMONG.
func ownLocksLevel([][]byte) int { return feature.OwnLocks }
