package fsm

import (
	"slices"
	"strconv"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/holder"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// The lock commands. They interoperate with SET NX and lock scripts: a string stored by those counts as a held
// lock, with the key's token as its fencing token, and SET NX fails on a key granted by LOCK.ACQUIRE.
var lockCommands = cmddef.Group("lock",
	write("lock.acquire", -4, 1, claimCmd, "key owner milliseconds "+claimSyntax,
		"Acquires a lock, or waits for it. Returns the fencing token, the remaining time to live and the hold count, or nil if another owner holds it.").
		Flags(command.DenyOOM|command.NoScript|command.Clock|command.SessionAware).Waits(claimWait).NoOp(claimNoOp).
		Signed(alwaysLogsClient).TooLong(claimTooLong).Complexity("O(log(N))"),
	write("lock.multi", -5, 0, claimCmd, "numkeys key [key ...] owner milliseconds "+claimSyntax,
		"Acquires several locks atomically. Replies like LOCK.ACQUIRE, with one fencing token for all of them.").
		NumKeys(1).Flags(command.DenyOOM|command.NoScript|command.Clock|command.SessionAware).Waits(claimWait).
		NoOp(claimNoOp).Signed(alwaysLogsClient).TooLong(claimTooLong).Complexity("O(M*log(N))"),
	write("lock.renew", 4, 1, renewCmd, "key token milliseconds",
		"Resets the time to live of a held lock. Returns 1, or 0 if the lock was lost.").
		Flags(command.Fast|command.NoScript|command.Clock|command.LostIsZero).NoOp(renewNoOp).Strict(strictRenew).
		Complexity("O(log(N))"),
	write("lock.release", -3, 1, releaseCmd, "key token [key ...]",
		"Releases one or more locks with the same token. Returns the remaining hold count of the first, or nil if it was lost.").
		Flags(command.Fast|command.NoScript|command.LostIsNil).MoreKeys(releaseKeys).NoOp(releaseNoOp).
		Strict(strictRelease).Complexity("O(log(N))"),
	write(lockUnlock, -3, 1, unlockCmd, "key token [key ...]",
		"Replaces LOCK.RELEASE and SEM.RELEASE in the log if the user may not read the key. Never deletes an ordinary string.").
		Flags(command.Internal).MoreKeys(releaseKeys).NoOp(unlockNoOp),
	write("lock.undo", -3, 1, undoCmd, "key token [key ...]",
		"Releases a grant whose client disconnected before the reply, unless another call of the same owner has returned it.").
		Flags(command.Internal).MoreKeys(releaseKeys),
	read("lock.check", 3, 1, checkCmd, "key token", "Reports whether a lock is held with the given token.").
		Flags(command.Fast|command.NoScript|command.LostIsZero).Complexity("O(log(N))"),
	read("lock.info", 2, 1, infoCmd, "key", "Returns the holders of a lock, their expiry times, and its waiters.").
		Flags(command.NoScript|command.Clock).ShowsOwners().Complexity("O(N)"),
	read("lock.list", -2, 0, lockListCmd, "cursor [MATCH pattern] [COUNT count] [OLDER milliseconds] [NOTTL]",
		"Iterates over locks and semaphores with a cursor.").
		Flags(command.NoScript|command.Clock|command.NeedsEveryKey).Scatter(command.AllGroups).Join(command.Pages).
		ShowsOwners().Globs(2).Complexity("O(M) a call, O(N) in all"),
	write("lock.force", -3, 1, legacyForceCmd, "key token [REASON text]",
		"Revokes the grant with the given token, and writes an audit record.").
		Flags(command.NoScript|command.Admin).Precheck(forceNoOp).Signed(alwaysLogsClient).Strict(strictForce).
		TooLong(reasonTooLong).ShowArgs().Complexity("O(log(N))"),
	write(lockRevoke, -3, 1, revokeCmd, "key token [REASON text]",
		"Replaces LOCK.FORCE in the log. Rejects an ordinary string, and records no value.").
		Flags(command.Internal).Precheck(revokeNoOp).Signed(alwaysLogsClient),
	write(lockExtend, 4, 1, renewCmd, "key token milliseconds",
		"Replaces LOCK.RENEW and SEM.RENEW in the log if the user may not read the key. Renews only keys with a lock record.").
		Flags(command.Internal|command.Clock).Precheck(extendNoOp),
	read("lock.audit", -1, 0, lockAuditCmd, "[COUNT count]", "Returns the locks revoked by LOCK.FORCE, newest first.").
		Flags(command.NoScript|command.Admin|command.NeedsEveryKey).Audit(command.AuditNever).ShowsOwners().
		Scatter(command.AllGroups).Complexity("O(M)"),
)

const claimSyntax = "[SHARED] [REENTRANT] [SESSION id] [DELAY milliseconds] [META text] [WAIT milliseconds]"

// The commands for semaphores.
var semCommands = cmddef.Group("lock",
	write("sem.acquire", -4, 1, claimCmd,
		"key owner milliseconds [LIMIT limit] [PERMITS count] [SESSION id] [META text] [WAIT milliseconds]",
		"Acquires permits of a semaphore, or waits for them. Returns the fencing token, the remaining time to live and the number of permits, or nil if too few are free.").
		Flags(command.DenyOOM|command.NoScript|command.Clock|command.SessionAware).Waits(claimWait).NoOp(claimNoOp).
		Signed(alwaysLogsClient).TooLong(claimTooLong).Complexity("O(log(N))"),
	write("sem.renew", 4, 1, renewCmd, "key token milliseconds",
		"Resets the time to live of held permits. Returns 1, or 0 if they were lost.").
		Flags(command.Fast|command.NoScript|command.Clock|command.LostIsZero).NoOp(renewNoOp).Strict(strictRenew).
		Complexity("O(log(N))"),
	write("sem.release", 3, 1, releaseCmd, "key token",
		"Releases the permits of a token. Returns 0, or nil if they were lost.").
		Flags(command.Fast|command.NoScript|command.LostIsNil).NoOp(releaseNoOp).Strict(strictRelease).
		Complexity("O(log(N))"),
	read("sem.check", 3, 1, checkCmd, "key token", "Reports whether permits are held with the given token.").
		Flags(command.Fast|command.NoScript|command.LostIsZero).Complexity("O(log(N))"),
	write("sem.limit", 3, 1, semLimitCmd, "key limit",
		"Sets the number of permits permanently. A limit of 0 deletes the semaphore once it has no holders.").
		Flags(command.DenyOOM|command.NoScript).Complexity("O(log(N))"),
	read("sem.info", 2, 1, infoCmd, "key", "Returns the holders of a semaphore, their expiry times, and its waiters.").
		Flags(command.NoScript|command.Clock).ShowsOwners().Complexity("O(N)"),
)

func parseToken(arg []byte) (token uint64, errReply resp.Value) {
	token, err := strconv.ParseUint(string(arg), 10, 64)
	if err != nil {
		return 0, errtext.Token
	}
	return token, errReply
}

// findHolder returns the lock of a key, and its holder with the given token. If there is no such holder, h is
// nil and notHeld is the reply to send: an error for a bad token or key type, else the argument lost.
func findHolder(v *view, key, token []byte, lost resp.Value) (l lock, h *holder.Holder, notHeld resp.Value) {
	n, errReply := parseToken(token)
	if errReply.IsError() {
		return l, nil, errReply
	}
	l, _, ok := v.lockAt(key)
	if !ok {
		return l, nil, resp.ErrWrongType
	}
	return l, l.holders.ByToken(n), lost
}

// renewCmd implements:
//
//	LOCK.RENEW key token milliseconds
//	LOCK.EXTEND key token milliseconds
//	SEM.RENEW key token milliseconds
func renewCmd(t *txn, args [][]byte) resp.Value {
	if reply, ok := renewNoOp(&t.view, args); ok {
		return reply
	}
	key := args[1]
	l, h, _ := findHolder(&t.view, key, args[2], resp.Null)
	ttl, _ := parseLockTTL(args[3], longestTTL(&t.view), false)
	l.holders.Edit(h, func(h *holder.Holder) {
		h.Until = t.now() + ttl
		h.Renewals++
	})
	t.putLock(key, l)
	t.notify(EventGeneric, "expire", key)
	return resp.Int(1)
}

func renewNoOp(v *view, args [][]byte) (resp.Value, bool) {
	if _, errReply := parseLockTTL(args[3], longestTTL(v), false); errReply.IsError() {
		return errReply, true
	}
	_, h, notHeld := findHolder(v, args[1], args[2], resp.Int(0))
	return notHeld, h == nil
}

// releaseKeys returns the additional keys of LOCK.RELEASE, which follow the token.
func releaseKeys(args [][]byte) [][]byte { return args[min(len(args), 3):] }

// releaseCmd implements:
//
//	LOCK.RELEASE key token [key ...]
//	SEM.RELEASE key token
func releaseCmd(t *txn, args [][]byte) resp.Value {
	first := resp.Null
	for i, key := range slices.Concat(args[1:2], releaseKeys(args)) {
		reply := t.release(key, args[2])
		if reply.IsError() {
			return reply
		}
		if i == 0 {
			first = reply
		}
	}
	return first
}

// undoCmd takes back an acquisition whose client never got the reply. If another call of the same owner has returned
// the grant too (Repeats > 0), that caller relies on it, so only the count is lowered.
//
//	LOCK.UNDO key token [key ...]
func undoCmd(t *txn, args [][]byte) resp.Value {
	for _, key := range slices.Concat(args[1:2], releaseKeys(args)) {
		l, h, notHeld := findHolder(&t.view, key, args[2], resp.Null)
		if h == nil {
			return notHeld
		}
		switch {
		case h.Holds > 1 && !l.isSemaphore(): // acquired several times: undo only the last acquisition
			l.holders.Edit(h, func(h *holder.Holder) {
				h.Holds--
				h.Repeats = max(h.Repeats-1, 0)
			})
		case h.Repeats > 0:
			l.holders.Edit(h, func(h *holder.Holder) { h.Repeats-- })
		default:
			t.release(key, args[2])
			continue
		}
		t.putLock(key, l)
	}
	return resp.Int(0)
}

// release releases one hold of the grant with the given token. A reentrant lock must be released as many times
// as it was acquired.
func (t *txn) release(key, token []byte) resp.Value {
	l, h, notHeld := findHolder(&t.view, key, token, resp.Null)
	if h == nil {
		return notHeld
	}
	if h.Holds > 1 && !l.isSemaphore() {
		h = l.holders.Edit(h, func(h *holder.Holder) { h.Holds-- })
		t.putLock(key, l)
		return resp.Int64(h.Holds)
	}
	shown := t.withoutValue(key, h)
	t.endGrant(key, l, h, true)
	t.addLockEvent(lockReleased, key, shown, "")
	return resp.Int(0)
}

func releaseNoOp(v *view, args [][]byte) (resp.Value, bool) {
	notHeld := resp.Null
	for i, key := range slices.Concat(args[1:2], releaseKeys(args)) {
		_, h, reply := findHolder(v, key, args[2], resp.Null)
		if h != nil {
			return reply, false
		}
		if i == 0 || reply.IsError() {
			notHeld = reply
		}
	}
	return notHeld, true
}

// checkCmd implements:
//
//	LOCK.CHECK key token
//	SEM.CHECK key token
func checkCmd(v *view, args [][]byte) resp.Value {
	_, h, notHeld := findHolder(v, args[1], args[2], resp.Int(0))
	if h == nil {
		return notHeld
	}
	return resp.Int(1)
}

// forceReason returns the text after REASON in a call of LOCK.FORCE.
func forceReason(args [][]byte) (reason string, errReply resp.Value) {
	switch {
	case len(args) == 3:
		return "", errReply
	case len(args) != 5 || !cmdarg.Is(args[3], "REASON") || len(args[4]) > maxMeta:
		return "", resp.ErrSyntax
	}
	return string(args[4]), errReply
}

// force revokes the grant named by a validated LOCK.FORCE call. The audit record includes the owner only if
// withOwner is true.
func (t *txn) force(args [][]byte, withOwner bool) resp.Value {
	reason, _ := forceReason(args)
	l, h, _ := findHolder(&t.view, args[1], args[2], resp.Int(0))
	a := audit{
		wall:   t.wallNow(),
		db:     t.db,
		key:    string(args[1]),
		holder: h.Client(),
		token:  h.Token,
		reason: reason,
		client: t.client,
	}
	if withOwner {
		a.owner = h.Owner[:min(len(h.Owner), maxMeta)]
	}
	t.audits = append(t.audits, a)
	shown := t.withoutValue(args[1], h)
	t.endGrant(args[1], l, h, false)
	t.addLockEvent(lockForced, args[1], shown, reason)
	t.countLoss(h.Session())
	return resp.Int(1)
}

// forceNoOp is the precheck of LOCK.FORCE key token [REASON text].
func forceNoOp(v *view, args [][]byte) (resp.Value, bool) {
	if _, errReply := forceReason(args); errReply.IsError() {
		return errReply, true
	}
	_, h, notHeld := findHolder(v, args[1], args[2], resp.Int(0))
	return notHeld, h == nil
}
