package fsm

import (
	"math"
	"strconv"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/holder"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// The REF.* commands, which count references to a shared resource. The first argument is the resource's name R, which
// is also the key of its payload. Bookkeeping keys such as phonon_R.nodelist are derived from it. Some options of
// REF.MERGE are logged under aliases, which run the same handler: see [refMergeRewrite].
var refCommands = cmddef.Group("reference",
	write("ref.acquire", -3, 1, refAcquireCmd, "resource process [SESSION id]",
		"Acquires a reference to a resource. Returns the reference count and the generation.").
		Flags(command.DenyOOM|command.NoScript|command.SessionAware).Session(refAcquireSession).MoreKeys(refKeys).
		Precheck(refAcquireNoOp).Signed(alwaysLogsClient).TooLong(processTooLong).Complexity("O(log(N))"),
	write("ref.touch", -3, 1, refTouchCmd, "resource process [MODIFIED]",
		"Refreshes a reference, and optionally marks the resource as modified. Returns the reference count, the modification count and the generation, or nil if the process has no reference.").
		Flags(command.NoScript|command.DenyOOM).MoreKeys(refKeys).Precheck(refTouchNoOp).Complexity("O(log(N))"),
	write("ref.release", -3, 1, refReleaseCmd, "resource process [COMPLETE|DEFER]",
		"Releases a reference. Returns the reference count, whether the generation ended, the modification count, the generation, and the completion's token and payload if the caller must execute it. Returns nil if the process has no reference.").
		Flags(command.NoScript).MoreKeys(refKeys).Precheck(refReleaseNoOp).Signed(alwaysLogsClient).
		Rewrite(refReleaseRewrite).Complexity("O(log(N)+C)"),
	write("ref.defer", 3, 1, refDeferCmd, "resource process", "Replaces REF.RELEASE with DEFER in the log.").
		Flags(command.Internal).MoreKeys(refKeys).Precheck(refReleaseNoOp).Signed(alwaysLogsClient),
	write("ref.merge", -5, 1, refMergeCmd,
		"resource process digest payload [TYPE name] [COMPLETE] [MAXAGE milliseconds] [NOCLAIM] [SPLIT] [COALESCE]",
		"Swaps the payload if its digest matches, and releases the reference, exactly once. Returns 'merged' with the reply of REF.RELEASE, 'changed' with the current payload and its type, or 'noref'.").
		Flags(command.DenyOOM|command.NoScript).MoreKeys(refKeys).NoOp(refMergeNoOp).Signed(alwaysLogsClient).
		Rewrite(refMergeRewrite).Complexity("O(log(N)+C)"),
	write(refTrack, -5, 1, refMergeCmd, "resource process digest payload [option ...]",
		"Replaces REF.MERGE with MAXAGE, NOCLAIM or SPLIT in the log.").
		Flags(command.Internal|command.DenyOOM).MoreKeys(refKeys).NoOp(refMergeNoOp).Signed(alwaysLogsClient),
	write(refCoalesce, -5, 1, refMergeCmd, "resource process digest payload [option ...]",
		"Replaces REF.MERGE with COALESCE or the digest * in the log.").
		Flags(command.Internal|command.DenyOOM).MoreKeys(refKeys).NoOp(refMergeNoOp).Signed(alwaysLogsClient),
	write("ref.waitlast", -5, 1, refWaitLastCmd, "resource process SESSION id [WAIT milliseconds]",
		"Claims the oldest pending completion, or waits for one. Returns the modification count, the generation, the token and the payload.").
		Flags(command.DenyOOM|command.NoScript|command.SessionAware).Waits(completionWait).MoreKeys(refKeys).
		NoOp(refWaitLastNoOp).Signed(alwaysLogsClient).TooLong(processTooLong).Complexity("O(C)"),
	write("ref.done", 3, 1, refDoneCmd, "resource token",
		"Marks a completion as done. Returns 1, or 0 if the token does not hold it.").
		Flags(command.NoScript|command.LostIsZero).MoreKeys(refKeys).Precheck(refDoneNoOp).Complexity("O(C)"),
	write("ref.yield", 3, 1, refYieldCmd, "resource token",
		"Gives up a completion, so that another process can execute it.").
		Flags(command.NoScript).MoreKeys(refKeys).Complexity("O(1)"),
	write("ref.undo", 3, 1, refUndoCmd, "resource token",
		"Gives up a completion whose executor disconnected before the reply, unless another call of the same process has returned it.").
		Flags(command.Internal).MoreKeys(refKeys),
	read("ref.count", 2, 1, refCountCmd, "resource", "Returns the number of references to a resource.").
		Flags(command.Fast|command.NoScript).MoreKeys(refKeys).Complexity("O(1)"),
	read("ref.info", 2, 1, refInfoCmd, "resource",
		"Returns the references to a resource, and its outstanding completions.").
		Flags(command.NoScript|command.Clock).MoreKeys(refKeys).Complexity("O(N+C*log(C))"),
	read("ref.list", -1, 0, refListCmd, "[COUNT count]",
		"Lists the referenced resources, with their reference counts.").
		Flags(command.NoScript|command.NeedsEveryKey).Scatter(command.AllGroups).Complexity("O(M)"),
	read("ref.pending", -1, 0, refPendingCmd, "[COUNT count]",
		"Lists the resources whose completions have no executor.").
		Flags(command.NoScript|command.NeedsEveryKey).Scatter(command.AllGroups).Complexity("O(M)"),
)

// refKeys returns the keys that a REF.* command on resource R uses implicitly: phonon_R.nodelist and
// phonon_R.completions. The two counter keys are omitted.
func refKeys(args [][]byte) [][]byte {
	r := resource(args[1])
	return [][]byte{r.nodelist(), r.completions()}
}

// refSession returns the session in a call of REF.ACQUIRE, "" for none.
func refSession(args [][]byte) (id string, errReply resp.Value) {
	switch {
	case len(args) == 3:
		return "", errReply
	case len(args) != 5 || !cmdarg.Is(args[3], "SESSION"):
		return "", resp.ErrSyntax
	}
	return string(args[4]), errReply
}

func refAcquireSession(args [][]byte) string {
	if id, errReply := refSession(args); !errReply.IsError() {
		return id
	}
	return ""
}

// refAcquireCmd implements REF.ACQUIRE resource process [SESSION id].
func refAcquireCmd(t *txn, args [][]byte) resp.Value {
	// A delayed duplicate must not recreate a reference that REF.MERGE has released. The check is not in
	// refAcquireNoOp, because records of past merges expire only when a log entry advances the clock.
	if t.receipt(resource(args[1]), string(args[2])) != nil {
		return errtext.Merged
	}
	session, _ := refSession(args)
	count, generation, errReply := t.reference(resource(args[1]), string(args[2]), session)
	if errReply.IsError() {
		return errReply
	}
	return resp.List(resp.Int(count), resp.Int64(int64(generation)))
}

// refAcquireNoOp is the precheck of REF.ACQUIRE resource process [SESSION id].
func refAcquireNoOp(v *view, args [][]byte) (resp.Value, bool) {
	session, errReply := refSession(args)
	switch {
	case errReply.IsError():
		return errReply, true
	case session != "" && v.session(session) == nil:
		return errtext.NoSession, true
	case v.isAggregator(resource(args[1])):
		return errtext.IsAggregator, true
	case session == "":
		return resp.Value{}, false
	}
	r := resource(args[1])
	waiting, _ := get[object.Hash](v, r.completions())
	_, _, has, _ := v.references(r, args[2])
	// Releasing a new reference could queue another completion, so a full queue admits only existing references.
	return errtext.QueueFull, !has && v.queueFull(waiting)
}

// references returns the hash of a resource's reference holders, its generation id, and whether the given
// process is among the holders.
func (v *view) references(r resource, process []byte) (h object.Hash, generation uint64, has bool, errReply resp.Value) {
	h, ok := get[object.Hash](v, r.nodelist())
	if !ok {
		return h, 0, false, resp.ErrWrongType
	}
	if e := v.find(r.nodelist()); e != nil {
		generation = e.token
	}
	_, has = h.Get(process)
	return h, generation, has, errReply
}

// refTouchCmd implements REF.TOUCH resource process [MODIFIED].
func refTouchCmd(t *txn, args [][]byte) resp.Value {
	r := resource(args[1])
	h, generation, _, _ := t.references(r, args[2])
	h = edit(t, h)
	h.Set(string(args[2]), strconv.FormatInt(t.wallNow(), 10))
	t.setObject(r.nodelist(), h, "hset")
	if len(args) > 3 {
		t.addToCounter(r.timesModified(), 1)
	}
	return resp.List(resp.Int(h.Len()), resp.Int64(t.counter(r.timesModified())), resp.Int64(int64(generation)))
}

// refTouchNoOp is the precheck of REF.TOUCH resource process [MODIFIED].
func refTouchNoOp(v *view, args [][]byte) (resp.Value, bool) {
	if len(args) > 4 || len(args) == 4 && !cmdarg.Is(args[3], "MODIFIED") {
		return resp.ErrSyntax, true
	}
	if v.isAggregator(resource(args[1])) {
		return errtext.IsAggregator, true
	}
	_, _, has, errReply := v.references(resource(args[1]), args[2])
	if errReply.IsError() {
		return errReply, true
	}
	return resp.NullArray, !has
}

// refReleaseRewrite logs REF.RELEASE with DEFER as the command REF.DEFER.
func refReleaseRewrite(args [][]byte) [][]byte {
	if len(args) == 4 && cmdarg.Is(args[3], "DEFER") {
		return [][]byte{[]byte("REF.DEFER"), args[1], args[2]}
	}
	return args
}

// refDeferCmd implements REF.DEFER resource process, which leaves the completion to others.
func refDeferCmd(t *txn, args [][]byte) resp.Value {
	_, reply := t.releaseReference(resource(args[1]), string(args[2]), releaseDefer, false)
	return reply
}

// refReleaseCmd implements the logged REF.RELEASE resource process [COMPLETE].
func refReleaseCmd(t *txn, args [][]byte) resp.Value {
	how, _ := parseReleaseMode(args)
	_, reply := t.releaseReference(resource(args[1]), string(args[2]), how, true)
	return reply
}

func parseReleaseMode(args [][]byte) (how releaseMode, ok bool) {
	if len(args) != 4 {
		return releasePlain, len(args) < 4
	}
	return releaseComplete, cmdarg.Is(args[3], "COMPLETE")
}

// releaseReference releases an existing reference, and returns the reply of REF.RELEASE. If that finishes the
// payload, no older one is pending, and claim is set, the process also gets the right to store it.
func (t *txn) releaseReference(r resource, process string, how releaseMode, claim bool) (releaseResult, resp.Value) {
	// COMPLETE is ignored while the queue of completions is full: the generation stays open if references remain.
	if waiting, _ := get[object.Hash](&t.view, r.completions()); how == releaseComplete && t.queueFull(waiting) {
		how = releasePlain
	}
	d, _ := t.dereference(r, process, "", how)
	c := completion{modifications: d.modifications, generation: d.generation, payload: resp.Null}
	if !d.last || d.session == "" || !claim {
		return d, releaseReply(d.count, d.last, c, 0)
	}
	// Completions run in order, so only the oldest can be claimed. A draining session has ended, and is still releasing
	// its grants, so it must not get another.
	if oldest, ok := t.oldestCompletion(r); !ok || oldest.generation != d.generation || t.draining(d.session) {
		return d, releaseReply(d.count, true, c, 0)
	}
	c, token := t.elect(r, process, d.session)
	return d, releaseReply(d.count, true, c, token)
}

// releaseReply returns the reply of REF.RELEASE. token is 0 unless the caller has become the executor of c.
//
//	references-left generation-ended times-modified generation token|nil payload|nil
func releaseReply(count int, last bool, c completion, token uint64) resp.Value {
	right, payload := resp.Null, resp.Null
	if token != 0 {
		right = resp.Int64(int64(token))
		payload = c.payload
	}
	return resp.List(
		resp.Int(count),
		resp.Flag(last),
		resp.Int64(c.modifications),
		resp.Int64(int64(c.generation)),
		right,
		payload,
	)
}

// refReleaseNoOp answers REF.RELEASE from a process without a reference, usually with nil. If the process
// released the last reference and the payload is still pending, its possibly lost reply is repeated.
//
//	REF.RELEASE resource process [COMPLETE]
//	REF.DEFER resource process
func refReleaseNoOp(v *view, args [][]byte) (resp.Value, bool) {
	how, ok := parseReleaseMode(args)
	if !ok {
		return resp.ErrSyntax, true
	}
	r, process := resource(args[1]), string(args[2])
	h, _, has, errReply := v.references(r, args[2])
	switch {
	case errReply.IsError():
		return errReply, true
	case (how == releaseComplete || process == aggregatorOwner) && v.isAggregator(r): // it would end a generation
		return errtext.IsAggregator, true
	case has:
		return resp.Value{}, false
	}
	executing := v.lockOfMode(r.completions(), completions)
	c, oldest, found := v.completionBy(r, process)
	if !found {
		return resp.NullArray, true
	}
	token := uint64(0)
	if x := executing.executor(); oldest && x != nil && x.Owner == process {
		token = x.Token
	}
	return releaseReply(h.Len(), true, c, token), true
}

// completionClaim holds the arguments of REF.WAITLAST, which asks for the right to store a final payload.
type completionClaim struct {
	resource         resource
	process, session string
	wait             int64 // WAIT timeout in ms; 0 blocks forever, -1 does not block
}

// parseCompletionClaim parses REF.WAITLAST resource process SESSION id [WAIT milliseconds].
func parseCompletionClaim(args [][]byte) (q completionClaim, errReply resp.Value) {
	if len(args) < 5 {
		return q, resp.ErrSyntax
	}
	q = completionClaim{resource: resource(args[1]), process: string(args[2]), wait: -1}
	for i := 3; i < len(args); i += 2 {
		switch {
		case i+1 == len(args):
			return q, resp.ErrSyntax
		case cmdarg.Is(args[i], "SESSION"):
			q.session = string(args[i+1])
		case cmdarg.Is(args[i], "WAIT"):
			n, ok := numeric.ParseInt(args[i+1])
			if !ok || n < 0 || n > math.MaxInt64/2 {
				return q, errtext.Wait
			}
			q.wait = n
		default:
			return q, resp.ErrSyntax
		}
	}
	if q.session == "" {
		return q, errtext.NeedsSession
	}
	return q, errReply
}

func (q *completionClaim) holds(v *view) bool {
	l := v.lockOfMode(q.resource.completions(), completions)
	return l.holders.ByOwner(q.process, q.session) != nil
}

func (q *completionClaim) rejected(v *view) (resp.Value, bool) {
	if v.session(q.session) == nil {
		return errtext.NoSession, true
	}
	if _, ok := get[object.Hash](v, q.resource.completions()); !ok {
		return resp.ErrWrongType, true
	}
	if v.isAggregator(q.resource) { // the caller would not store the rows
		return resp.NullArray, true
	}
	l := v.lockOfMode(q.resource.completions(), completions)
	free := l.holders.Len() == 0 && v.hasCompletion(q.resource)
	return resp.NullArray, !free && !q.holds(v)
}

func refWaitLastCmd(t *txn, args [][]byte) resp.Value {
	q, errReply := parseCompletionClaim(args)
	if errReply.IsError() {
		return errReply
	}
	if rejection, rejected := q.rejected(&t.view); rejected {
		return rejection
	}
	var c completion
	var token uint64
	switch {
	case q.holds(&t.view):
		c, _ = t.oldestCompletion(q.resource)
		token = t.addRepeats(q.resource, 1)
	case t.isReserved([][]byte{q.resource.completions()}):
		return resp.NullArray
	default:
		c, token = t.elect(q.resource, q.process, q.session)
	}
	return resp.List(resp.Int64(c.modifications), resp.Int64(int64(c.generation)), resp.Int64(int64(token)), c.payload)
}

func refWaitLastNoOp(v *view, args [][]byte) (resp.Value, bool) {
	q, errReply := parseCompletionClaim(args)
	if errReply.IsError() {
		return errReply, true
	}
	return q.rejected(v)
}

// refDoneCmd implements REF.DONE resource token.
func refDoneCmd(t *txn, args [][]byte) resp.Value {
	r := resource(args[1])
	key := r.completions()
	l := t.lockOfMode(key, completions)
	done, _ := t.oldestCompletion(r)
	if t.settleGuarded(r, done, l.holders.First()) {
		return resp.Int(1)
	}
	t.addLockEvent(lockReleased, key, l.holders.First(), "done")
	t.dropCompletion(r, strconv.FormatUint(done.generation, 10), lock{mode: completions})
	return resp.Int(1)
}

// refDoneNoOp is the precheck of REF.DONE resource token.
func refDoneNoOp(v *view, args [][]byte) (resp.Value, bool) {
	token, errReply := parseToken(args[2])
	if errReply.IsError() {
		return errReply, true
	}
	if v.isAggregator(resource(args[1])) {
		return errtext.IsAggregator, true
	}
	l := v.lockOfMode(resource(args[1]).completions(), completions)
	return resp.Int(0), l.claimedWith(token) == nil
}

// refYieldCmd implements REF.YIELD resource token.
func refYieldCmd(t *txn, args [][]byte) resp.Value {
	token, errReply := parseToken(args[2])
	if errReply.IsError() {
		return errReply
	}
	return resp.Flag(t.yieldCompletion(resource(args[1]).completions(), token))
}

// addRepeats adds n to [holder.Holder.Repeats] of the executor of r's oldest completion, and returns its token.
func (t *txn) addRepeats(r resource, n int64) uint64 {
	key := r.completions()
	l := t.lockOfMode(key, completions)
	h, _ := get[object.Hash](&t.view, key)
	l.holders.Edit(l.holders.First(), func(h *holder.Holder) { h.Repeats += n })
	t.putLockedHash(key, h, l, "hset")
	return l.holders.First().Token
}

// refUndoCmd implements REF.UNDO resource token, which takes back a claim whose client never got the reply. If another
// call has returned the same claim (Repeats > 0), that caller relies on it, so only the count is lowered.
func refUndoCmd(t *txn, args [][]byte) resp.Value {
	token, errReply := parseToken(args[2])
	if errReply.IsError() {
		return errReply
	}
	r := resource(args[1])
	l := t.lockOfMode(r.completions(), completions)
	switch {
	case l.claimedWith(token) == nil:
		return resp.Int(0)
	case l.holders.First().Repeats > 0:
		t.addRepeats(r, -1)
		return resp.Int(1)
	}
	return refYieldCmd(t, args)
}

// refCountCmd implements REF.COUNT resource.
func refCountCmd(v *view, args [][]byte) resp.Value {
	h, _, _, errReply := v.references(resource(args[1]), nil)
	if errReply.IsError() {
		return errReply
	}
	return resp.Int(h.Len())
}

// refInfoCmd implements REF.INFO resource.
func refInfoCmd(v *view, args [][]byte) resp.Value {
	r := resource(args[1])
	h, generation, _, errReply := v.references(r, nil)
	if errReply.IsError() {
		return errReply
	}

	known := v.lockOfMode(r.nodelist(), references)
	var processes, waiting []resp.Value
	for process := range h.Each {
		x := &holder.Holder{Owner: process}
		if found := known.reference(process); found != nil {
			x = found
		}
		processes = v.appendElem(processes, resp.Pairs(
			resp.Str("process"), resp.Str(process),
			resp.Str("session"), resp.Str(x.Session()),
			resp.Str("token"), resp.Int64(int64(x.Token)),
			resp.Str("client"), resp.Str(x.Client()),
			resp.Str("held-ms"), resp.Int64(v.heldFor(x)),
		))
	}

	executing := v.lockOfMode(r.completions(), completions)
	for i, c := range v.completions(r) {
		x := &holder.Holder{}
		if i == 0 && executing.holders.Len() > 0 {
			x = executing.holders.First()
		}
		waiting = v.appendElem(waiting, resp.Pairs(
			resp.Str("generation"), resp.Int64(int64(c.generation)),
			resp.Str("times-modified"), resp.Int64(c.modifications),
			resp.Str("last"), resp.Str(c.last),
			resp.Str("executor"), resp.Str(x.Owner),
			resp.Str("session"), resp.Str(x.Session()),
			resp.Str("token"), resp.Int64(int64(x.Token)),
			resp.Str("type"), resp.Str(c.recordType),
		))
	}

	return resp.Pairs(
		resp.Str("count"), resp.Int(h.Len()),
		resp.Str("generation"), resp.Int64(int64(generation)),
		resp.Str("times-modified"), resp.Int64(v.counter(r.timesModified())),
		resp.Str("processes"), resp.List(processes...),
		resp.Str("completions"), resp.List(waiting...),
		resp.Str("queue"), v.queue(r.completions()),
	)
}

// refPendingCmd implements REF.PENDING [COUNT count].
func refPendingCmd(v *view, args [][]byte) resp.Value {
	count, errReply := cmdarg.CountOption(args[1:])
	if errReply.IsError() {
		return errReply
	}
	list := []resp.Value{}
	// The index of grants by session lists unclaimed completions under the empty session id.
	v.machine().ks[v.db].sessionKeys.each("", func(key string, _ uint64) bool {
		r := resourceOf(key, completionsSuffix)
		if int64(len(list)) < count && v.find([]byte(key)) != nil && !v.isAggregator(r) {
			list = v.appendElem(list, resp.Str(string(r)))
		}
		return int64(len(list)) < count
	})
	return resp.List(list...)
}

// refListCmd implements REF.LIST.
//
//	REF.LIST [COUNT count]
func refListCmd(v *view, args [][]byte) resp.Value {
	count, errReply := cmdarg.CountOption(args[1:])
	if errReply.IsError() {
		return errReply
	}
	list := []resp.Value{}
	for r := range v.machine().ks[v.db].rankings.resources.Scan {
		if int64(len(list)) >= count {
			break
		}
		if key := resource(r.name).nodelist(); v.find(key) != nil && v.isListed(string(key)) {
			// The rank is the negated reference count, so that the most referenced resources come first.
			list = v.appendElem(list, resp.Fields("resource", r.name, "references", -r.rank))
		}
	}
	return resp.List(list...)
}

// refHoldingsCmd implements the internal command REF.HOLDINGS, a group's part of REF.HELD.
//
//	REF.HOLDINGS client count
func refHoldingsCmd(v *view, args [][]byte) resp.Value {
	client := clientFilter{Text: string(args[1]), Exact: true}
	count, ok := cmdarg.ParseCount(args[2])
	if !ok {
		return resp.ErrNotInteger
	}
	v = v.current()
	var list []resp.Value
	add := func(name string, h *holder.Holder) {
		list = v.appendElem(list,
			resp.Fields("resource", name, "process", h.Owner, "session", h.Session(), "held-ms", v.heldFor(h)))
	}
	mayMatch := client.mayMatch()
	for r := range v.machine().ks[v.db].rankings.resources.Scan {
		if int64(len(list)) >= count {
			break
		}
		if !mayMatch(r.clients) {
			continue
		}
		key := resource(r.name).nodelist()
		if !v.isListed(string(key)) {
			continue
		}
		inSessions := v.lockOfMode(key, references)
		for h := range inSessions.holders.All {
			if h.Until == 0 && client.matches(h.Owner, h.Session(), h.Client()) { // a holder that expires is the timer
				add(r.name, h)
			}
		}
		// A reference without a session is only a field of the node list, so only its process name can match.
		if _, _, has, _ := v.references(resource(r.name), args[1]); has && inSessions.reference(client.Text) == nil {
			add(r.name, &holder.Holder{Owner: client.Text})
		}
	}
	return resp.List(list[:min(int64(len(list)), count)]...)
}
