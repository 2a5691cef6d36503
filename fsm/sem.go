package fsm

import (
	"math"
	"strconv"

	"phonond/redisproto/resp"
)

// checkSemaphore is the part of check for semaphores. A new owner is admitted if enough permits are free.
func (q *claim) judgeSemaphore(l lock, own *holder, found bool) (_ lock, _ *holder, refusal resp.Value, refused bool) {
	if !found {
		if q.limit == 0 {
			return l, own, resp.Err("ERR there is no such semaphore: LIMIT makes one"), true
		}
		l.mode, l.limit = semaphore, q.limit
	}
	switch {
	case q.limit != 0 && q.limit != l.limit:
		return l, own, resp.Err("ERR the semaphore has " + strconv.FormatInt(l.limit, 10) + " permits, not " + strconv.FormatInt(q.limit, 10)), true
	case own != nil && own.holds != q.permits:
		return l, own, resp.Err("ERR the owner has another number of permits"), true
	case own != nil:
		return l, own, refusal, false
	case q.permits > l.limit:
		return l, own, resp.Err("ERR the semaphore has no more than " + strconv.FormatInt(l.limit, 10) + " permits"), true
	case q.permits > l.limit-l.inUse():
		return l, own, resp.NullArray, true
	case l.holders.len() >= maxHolders:
		return l, own, errHolders, true
	}
	return l, own, refusal, false
}

// inUse returns the number of permits that are held.
func (l *lock) inUse() int64 { return l.holders.totals().holds }

// semLimitCmd implements SEM.LIMIT key limit.
func semLimitCmd(t *Tx, args [][]byte) resp.Value {
	limit, ok := parseInt(args[2])
	if !ok || limit < 0 || limit > math.MaxInt32 {
		return errLimit
	}
	l, found, ok := t.lockUnder(args[1])
	switch {
	case !ok:
		return resp.ErrWrongType
	case found && !l.isSemaphore():
		return errNoSem
	case limit == 0 && !found:
		return resp.Int(1)
	case limit == 0:
		if l.permanent = false; l.holders.len() == 0 {
			t.delete(args[1])
			return resp.Int(1)
		}
	default:
		l.mode, l.limit, l.permanent = semaphore, limit, true
	}
	t.putLock(args[1], l)
	return resp.Int(1)
}
