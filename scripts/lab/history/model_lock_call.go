package history

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"phonond/redisproto/resp"
)

// lockAction is the kind of an operation on a lock.
type lockAction byte

const (
	setNX        lockAction = iota // acquires a lock with SET NX
	release                        // redis-py's release script
	extend                         // redis-py's extend script: adds to the remaining TTL
	replace                        // redis-py's extend or reacquire script: replaces the TTL
	getOwner                       // reads the lock's owner with GET
	getTTL                         // reads the lock's remaining TTL with PTTL
	acquire                        // LOCK.ACQUIRE and SEM.ACQUIRE
	renew                          // LOCK.RENEW, which identifies the grant by its fencing token
	releaseToken                   // LOCK.RELEASE, which identifies the grant by its fencing token
	checkToken                     // LOCK.CHECK, which identifies the grant by its fencing token
	setOwner                       // SET of a reader's own name, if GET shows it: replaces that reader's TTL
)

// lockCall is a parsed operation on a lock or a semaphore.
type lockCall struct {
	action lockAction
	key    string
	owner  string        // the owner's name; for SET NX, the random value that is stored
	token  uint64        // the fencing token in a LOCK or SEM command, or 0
	ttl    time.Duration // the requested TTL; Never if the grant lasts as long as the session
	acquireOptions
}

// acquireOptions are the options of LOCK.ACQUIRE and SEM.ACQUIRE.
type acquireOptions struct {
	session           string
	shared, reentrant bool
	waits             bool
	wait              time.Duration // the timeout of the WAIT option; 0 for no limit
	permits, limit    int64         // the permits requested and the semaphore's limit; both 0 for a lock
}

// The scripts of redis-py's lock, by SHA1.
const (
	releaseSHA   = "c3f8721cbb97f72bc19e972846bd7aaf91901658"
	extendSHA    = "a4e8783852e6b949f9ef3a97212805108459a890"
	reacquireSHA = "1cac51482acf5858da00f6d685d68f886cd6b6b2"
)

// parseLock parses a lock command. ok is false if the model does not support it.
func parseLock(args []string) (c lockCall, ok bool) {
	name := strings.ToLower(args[0])
	if len(args) > 1 {
		c.key = args[1]
	}
	switch {
	case name == "get" && len(args) == 2:
		c.action = getOwner
		return c, true
	case name == "pttl" && len(args) == 2:
		c.action = getTTL
		return c, true
	case name == "set" && len(args) == 6 && strings.EqualFold(args[3], "NX") && strings.EqualFold(args[4], "PX"):
		c.action = setNX
		c.owner = args[2]
		c.ttl, ok = millis(args[5])
		return c, ok && args[2] != "" // the model uses "" for no owner
	case name == "set" && len(args) == 7 && args[3] == "IFEQ" && args[4] == args[2] && args[5] == "PX":
		c.action = setOwner
		c.owner = args[2]
		c.ttl, ok = millis(args[6])
		return c, ok
	case (name == "evalsha" || name == "eval") && len(args) >= 5 && args[2] == "1" && args[4] != "":
		c.key = args[3]
		ok = c.script(shaIn(args), args[4:])
		return c, ok
	}
	ok = c.parseLockSem(name, args)
	return c, ok
}

func (c *lockCall) script(sha string, argv []string) (ok bool) {
	c.owner = argv[0]
	switch {
	case sha == releaseSHA && len(argv) == 1:
		c.action = release
		return true
	case sha == extendSHA && len(argv) == 3 && argv[2] == "0":
		c.action = extend
	case sha == extendSHA && len(argv) == 3, sha == reacquireSHA && len(argv) == 2:
		c.action = replace
	default:
		return false
	}
	c.ttl, ok = millis(argv[1])
	return ok
}

// parseLockSem parses the LOCK and SEM commands.
func (c *lockCall) parseLockSem(name string, args []string) (ok bool) {
	command, of := strings.CutPrefix(name, "lock.")
	if !of {
		command, of = strings.CutPrefix(name, "sem.")
		if !of {
			return false
		}
		c.permits = 1
	}
	if command != "acquire" && len(args) > 2 {
		c.token, _ = strconv.ParseUint(args[2], 10, 64)
	}
	switch {
	case command == "acquire" && len(args) >= 4:
		c.action = acquire
		c.owner = args[2]
		c.ttl, ok = millis(args[3])
		if args[3] == "0" {
			c.ttl = Never
		}
		return c.options(args[4:]) && (ok || c.ttl == Never && c.session != "")
	case command == "renew" && len(args) == 4:
		c.action = renew
		c.ttl, ok = millis(args[3])
		return ok
	case command == "release" && len(args) == 3:
		c.action = releaseToken
		return true
	case command == "check" && len(args) == 3:
		c.action = checkToken
		return true
	}
	return false
}

// options parses the options of an acquire command. The model does not support DELAY and META.
func (c *lockCall) options(args []string) bool {
	for len(args) > 0 {
		name := strings.ToUpper(args[0])
		args = args[1:]
		if name == "SHARED" || name == "REENTRANT" {
			c.shared = c.shared || name == "SHARED"
			c.reentrant = c.reentrant || name == "REENTRANT"
			continue
		}
		if len(args) == 0 {
			return false
		}
		n, _ := strconv.ParseInt(args[0], 10, 32)
		switch name {
		case "SESSION":
			c.session = args[0]
		case "WAIT":
			c.waits = true
			c.wait = time.Duration(n) * time.Millisecond
		case "PERMITS":
			c.permits = n
		case "LIMIT":
			c.limit = n
		default:
			return false
		}
		args = args[1:]
	}
	return true
}

// millis parses a positive number of ms.
func millis(s string) (time.Duration, bool) {
	n, err := strconv.ParseInt(s, 10, 32)
	return time.Duration(n) * time.Millisecond, err == nil && n > 0
}

// splitMulti returns one LOCK.ACQUIRE per key for a LOCK.MULTI without WAIT, and any other command unchanged.
func splitMulti(args []string) [][]string {
	if !strings.EqualFold(args[0], "LOCK.MULTI") || len(args) < 2 || slices.Contains(args, "WAIT") {
		return [][]string{args}
	}
	n, _ := strconv.Atoi(args[1])
	if n < 1 || len(args) < 2+n {
		return [][]string{args}
	}
	claims := make([][]string, n)
	for i := range claims {
		claims[i] = slices.Concat([]string{"LOCK.ACQUIRE", args[2+i]}, args[2+n:])
	}
	return claims
}

// isLockCommand reports whether the lock model supports a command.
func isLockCommand(args []string) bool {
	_, ok := parseLock(splitMulti(args)[0])
	return ok
}

// isLock reports whether a command identifies its key as a lock.
func isLock(args []string) bool {
	c, ok := parseLock(splitMulti(args)[0])
	return ok && c.action != getOwner
}

// lost reports whether reply says that the caller, identified by token or owner, does not hold the lock.
func (c *lockCall) lost(reply resp.Value) bool {
	if c.action == releaseToken {
		return isNil(reply)
	}
	return reply.Kind == resp.Integer && reply.Int == 0
}
