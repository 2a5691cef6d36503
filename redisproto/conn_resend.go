package redisproto

// If a node dies between committing a lock and replying, redis-py 2.10 resends the acquisition on a new connection. Its
// script then finds the lock taken, and phonon waits 30 minutes for its own lock to expire. So the trusted port runs an
// idempotent form of that script in place of what may be a resend.
//
// That is safe because redis-py 2.10 draws a new UUID for each acquisition, and later versions, which let a program choose
// the token, do not use the script: a lock with this token was granted to this very call. The SETNX of phonon 2.0 cannot
// be treated alike, because all its threads use the same value.
const (
	redisPyAcquireSHA = "5688a2541c9edd77746bcd2385e65ff3639a664f"
	idempotentAcquire = `
if redis.call('setnx', KEYS[1], ARGV[1]) == 0 then
	return redis.pcall('get', KEYS[1]) == ARGV[1] and 1 or 0
end
if ARGV[2] ~= '' then redis.call('pexpire', KEYS[1], ARGV[2]) end
return 1`
)

// makeResendIdempotent returns the command to run in place of a data command. Only a connection's first one can be a
// resend, so later acquisitions keep the speed of the built-in script.
func (c *Client) makeResendIdempotent(e *entry, args [][]byte) (*entry, [][]byte) {
	first := !c.sentData
	c.sentData = true
	if !first || !c.account.onTrustedPort() || e.spec.Name != "evalsha" || string(args[1]) != redisPyAcquireSHA {
		return e, args
	}
	return c.srv.table.byName["eval"], append([][]byte{[]byte("EVAL"), []byte(idempotentAcquire)}, args[2:]...)
}
