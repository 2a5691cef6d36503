package fsm

import (
	"math"
	"slices"
	"strconv"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

const (
	refRecords = "ref.records"
)

// The REF.* commands that treat completions as jobs.
//
// A completion is a finished generation of a resource, whose record waits for a worker to store it. The completions of
// a resource R queue in the hash phonon_R.completions, and only the oldest can be claimed. A worker claims it by locking
// that hash. After a failed attempt, a holder that belongs to no worker keeps the lock until the backoff ends. Storing
// the hash with an empty lock record therefore lets the next worker claim.
var jobCommands = cmddef.Group("reference",
	write("ref.claim", -5, 1, refClaimCmd, "resource process SESSION id [UNTIL generation] [TYPE name [TYPE name ...]]",
		"Claims the oldest completion without waiting. Returns 'claimed' with the record, 'busy', 'dead' or 'none'.").
		Flags(command.NoScript|command.SessionAware).Session(refClaimSession).MoreKeys(refKeys).NoOp(refClaimNoOp).
		Signed(alwaysLogsClient).TooLong(processTooLong).Complexity("O(C)"),
	write("ref.fail", -4, 1, refFailCmd, "resource token error [MAXATTEMPTS count]",
		"Gives up a completion after a failed attempt. Returns 'backoff' or 'dead', the attempts and the delay, or nil if the token does not hold it.").
		Flags(command.NoScript).MoreKeys(refKeys).Precheck(refFailNoOp).Complexity("O(C)"),
	write("ref.retry", 3, 1, listingParts(refRetryCmd), "resource generation",
		"Requeues a dead letter, ends a backoff, or ends the open generation. Returns the record's generation, or nil if there is no such record.").
		Flags(command.NoScript).MoreKeys(refKeys).Audit(command.AuditAlways).ShowArgs().
		Complexity("O(C)"),
	write("ref.drop", 3, 1, listingParts(refDropCmd), "resource generation",
		"Deletes a record without storing it. Returns 1, or 0 if there is no such record.").
		Flags(command.NoScript).MoreKeys(refKeys).Audit(command.AuditAlways).ShowArgs().
		Complexity("O(C)"),
	read("ref.inspect", -2, 1, refInspectCmd, "resource [GENERATION generation] [COUNT count]",
		"Lists the unstored records of a resource, or returns one with its payload.").
		Flags(command.NoScript|command.NoMulti).MoreKeys(refKeys).Complexity("O(C*log(C))"),
	read(refRecords, -1, 0, refRecordsCmd, "[STATE state] [TYPE name] [PREFIX prefix] [COUNT count]",
		"Lists unstored records, with their states, ages and errors.").
		Flags(command.NoScript|command.NoMulti).Scatter(command.AllGroups).Complexity("O(M), with a filter O(N)"),
)

const unlimitedAttempts = math.MaxInt64

func parseGeneration(arg []byte) (uint64, resp.Value) {
	n, ok := cmdarg.ParseCount(arg)
	if !ok {
		return 0, errtext.Generation
	}
	return uint64(n), resp.Value{}
}

// jobClaim holds the arguments of REF.CLAIM.
type jobClaim struct {
	resource         resource
	process, session string
	until            uint64   // the latest generation to claim
	types            []string // the types to claim; nil for all
}

// parseJobClaim parses REF.CLAIM resource process SESSION id [UNTIL generation] [TYPE name ...].
func parseJobClaim(args [][]byte) (q jobClaim, errReply resp.Value) {
	if len(args) < 5 || len(args)%2 == 0 || !cmdarg.Is(args[3], "SESSION") || len(args[4]) == 0 {
		return q, resp.ErrSyntax
	}
	q = jobClaim{resource: resource(args[1]), process: string(args[2]), session: string(args[4]), until: math.MaxUint64}
	for i := 5; i < len(args) && !errReply.IsError(); i += 2 {
		switch {
		case cmdarg.Is(args[i], "UNTIL"):
			q.until, errReply = parseGeneration(args[i+1])
		case cmdarg.Is(args[i], "TYPE"):
			q.types = append(q.types, string(args[i+1]))
		default:
			errReply = resp.ErrSyntax
		}
	}
	return q, errReply
}

func claimedReply(c completion, token uint64) resp.Value {
	return resp.List(
		resp.Str("claimed"),
		resp.Int64(int64(c.generation)),
		resp.Int64(int64(token)),
		resp.Int64(c.modifications),
		c.payload,
		resp.Str(c.recordType),
		resp.Int64(c.job.attempts),
		resp.Int64(c.job.crashes),
	)
}

// noOp returns the reply to a REF.CLAIM that changes nothing, and true. If the completion can be claimed, it returns
// false, together with the reply "busy". The caller needs that reply if a waiting REF.WAITLAST has priority.
func (q *jobClaim) noOp(v *view) (resp.Value, bool) {
	h, ok := get[object.Hash](v, q.resource.completions())
	switch {
	case v.session(q.session) == nil:
		return errtext.NoSession, true
	case !ok:
		return resp.ErrWrongType, true
	case v.isAggregator(q.resource): // the caller would not store the rows
		return resp.List(resp.Str("none")), true
	}
	c, found := v.oldestCompletion(q.resource)
	if !found || c.generation > q.until {
		if letter, dead := v.deadLetter(h, q.until); dead {
			return resp.List(resp.Str("dead"), resp.Int64(int64(q.until)), resp.Str(letter.job.err)), true
		}
		return resp.List(resp.Str("none")), true
	}
	row := v.headRow(q.resource, c)
	// A caller that already holds the claim gets the same token again, so that a retry is harmless.
	if x := row.holder; row.state == stateExecuting && x.Owner == q.process && x.Session() == q.session {
		return claimedReply(row.completion, x.Token), true
	}
	busy := resp.List(
		resp.Str("busy"),
		resp.Int64(int64(c.generation)),
		resp.Str(row.state),
		resp.Str(row.recordType),
		resp.Int64(v.retryIn(&row)),
		resp.Str(c.job.err),
	)
	// The two types differ if the completion has no payload, and is listed under a later record's: see [view.headRow].
	wanted := q.types == nil || slices.Contains(q.types, row.recordType) || slices.Contains(q.types, c.recordType)
	return busy, row.state != stateReady || !wanted
}

func refClaimNoOp(v *view, args [][]byte) (resp.Value, bool) {
	q, errReply := parseJobClaim(args)
	if errReply.IsError() {
		return errReply, true
	}
	return q.noOp(v)
}

func refClaimSession(args [][]byte) string {
	if q, errReply := parseJobClaim(args); !errReply.IsError() {
		return q.session
	}
	return ""
}

func refClaimCmd(t *txn, args [][]byte) resp.Value {
	q, _ := parseJobClaim(args)
	r := q.resource
	if reply, final := refClaimNoOp(&t.view, args); final || t.isReserved([][]byte{r.completions()}) {
		return reply
	}
	c, token := t.elect(r, q.process, q.session)
	if !c.tracked { // start a job, so that crashes are counted
		h, _ := get[object.Hash](&t.view, r.completions())
		l := t.lockOfMode(r.completions(), completions)
		h = edit(t, h)
		h.Set(c.prefix+jobSuffix, t.trackedJob(h, c.prefix).encode())
		t.putCompletions(r, h, l, "hset")
	}
	return claimedReply(t.headRow(r, c).completion, token)
}

// parseFailure parses REF.FAIL. The executor is nil if the token holds nothing.
//
//	REF.FAIL resource token error [MAXATTEMPTS count]
func parseFailure(v *view, args [][]byte) (a attempt, errReply resp.Value) {
	token, errReply := parseToken(args[2])
	a = attempt{err: string(args[3]), maxAttempts: unlimitedAttempts}
	switch {
	case errReply.IsError():
		return a, errReply
	case len(args) == 6 && cmdarg.Is(args[4], "MAXATTEMPTS"):
		a.maxAttempts, _ = cmdarg.ParseCount(args[5])
		if a.maxAttempts < 1 {
			return a, errtext.MaxAttempts
		}
	case len(args) != 4:
		return a, resp.ErrSyntax
	}
	if r := resource(args[1]); v.hasCompletion(r) {
		l := v.lockOfMode(r.completions(), completions)
		a.executor = l.claimedWith(token)
	}
	return a, errReply
}

func refFailNoOp(v *view, args [][]byte) (resp.Value, bool) {
	a, errReply := parseFailure(v, args)
	if errReply.IsError() {
		return errReply, true
	}
	return resp.NullArray, a.executor == nil
}

// refFailCmd implements REF.FAIL resource token error [MAXATTEMPTS count].
func refFailCmd(t *txn, args [][]byte) resp.Value {
	a, _ := parseFailure(&t.view, args)
	j, delay, dead := t.fail(resource(args[1]), a)
	state := stateBackoff
	if dead {
		state = stateDead
	}
	return resp.List(resp.Str(state), resp.Int64(j.attempts), resp.Int64(delay))
}

// recordArg returns the record that the arguments "resource generation" name. Its state is "" if there is none.
func (v *view) recordArg(args [][]byte) (row recordRow, errReply resp.Value) {
	generation, errReply := parseGeneration(args[2])
	if errReply.IsError() {
		return row, errReply
	}
	if _, ok := get[object.Hash](v, resource(args[1]).completions()); !ok {
		return row, resp.ErrWrongType
	}
	if r := resource(args[1]); v.isAggregator(r) && v.lacksPart(v.head(r)) {
		return row, errtext.NoAggregator
	}
	row = v.findRecord(resource(args[1]), generation)
	if row.state == stateOpen && v.lockedByPhonon(row.resource) {
		return row, errtext.Locked
	}
	return row, errReply
}

// refRetryCmd implements REF.RETRY resource generation.
func refRetryCmd(t *txn, args [][]byte) resp.Value {
	row, errReply := t.recordArg(args)
	r := resource(args[1])
	h, _ := get[object.Hash](&t.view, r.completions())
	switch {
	case errReply.IsError():
		return errReply
	case row.state == "":
		return resp.Null
	case row.state == stateDead && t.isAggregator(r):
		row.generation = t.retryRow(r, row.completion)
	case (row.state == stateDead || row.state == stateOpen) && t.queueFull(h):
		return errtext.QueueFull
	case row.state == stateOpen && t.isAggregator(r) && !t.hasOwnReference(r) && !t.legacyUncheckedParts():
		return errtext.NoAggregator // its node list was deleted
	case row.state == stateOpen && t.legacyRetryPanics(r):
		return resp.ErrInternal
	case row.state == stateDead:
		row.generation = t.requeue(r, row.completion)
	case row.state == stateOpen:
		t.endGeneration(r)
	case row.state == stateBackoff: // an empty lock record ends the backoff
		t.putCompletions(r, h, lock{mode: completions}, "hset")
	}
	return resp.Int64(int64(row.generation))
}

// refDropCmd implements REF.DROP resource generation.
func refDropCmd(t *txn, args [][]byte) resp.Value {
	row, errReply := t.recordArg(args)
	r := resource(args[1])
	switch {
	case errReply.IsError():
		return errReply
	case row.state == "":
		return resp.Int(0)
	case row.state == stateExecuting:
		return errtext.Executing
	case t.isAggregator(r):
		if errReply := t.dropRows(&row); errReply.IsError() {
			return errReply
		}
		if row.state == stateOpen {
			return resp.Int(1)
		}
	case row.state == stateOpen:
		t.delete([]byte(r))
		t.delete(r.timesModified())
		t.setRecordType(r, "")
		t.renumber(r) // a repeated call must not drop later updates
		t.resetTimer(r)
		return resp.Int(1)
	}
	// The record is in the hash. The lock record belongs to the oldest completion, so it is cleared only with that one.
	t.undefer(r)
	h, _ := get[object.Hash](&t.view, r.completions())
	l := t.lockOfMode(r.completions(), completions)
	switch row.state {
	case stateDead:
		h = edit(t, h)
		t.removeDeadLetter(h, row.prefix)
		t.putCompletions(r, h, l, "hdel")
	case stateQueued:
		t.dropCompletion(r, row.prefix, l)
	default:
		t.dropCompletion(r, row.prefix, lock{mode: completions})
	}
	return resp.Int(1)
}

// deadLetter returns the dead letter of a generation in h, a phonon_R.completions hash.
func (v *view) deadLetter(h object.Hash, generation uint64) (c completion, ok bool) {
	prefix := strconv.FormatUint(generation, 10)
	if _, ok := h.Get([]byte(prefix + deadSuffix)); !ok {
		return c, false
	}
	return v.readCompletion(h, generation, prefix), true
}
