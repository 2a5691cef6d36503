package fsm

import (
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/holder"
	"phonond/fsm/internal/object"
)

// A completion is a job: it has an age and a history of attempts, backs off after a failure, and may end as a dead
// letter. These fields of phonon_R.completions hold that state.
const (
	// jobSuffix ends the name of the field that holds a generation's encoded [job].
	jobSuffix = ".job"
	// pendingSuffix ends the name of the field that holds a pending completion's modification count. A dead letter
	// has that count under deadSuffix instead, and keeps its other fields.
	pendingSuffix, deadSuffix = ".times_modified", ".dead"
	// deadField holds the number of dead letters, and queueField the pending generations, separated by spaces. They
	// exist while there are dead letters, whose number is unlimited, so that no other command has to scan those.
	deadField, queueField = "dead", "queue"
)

const (
	// maxQueued is [maxCompletions] for a hash with dead letters, in generations of up to five fields each.
	maxQueued = maxCompletions / 5
	// maxJobError limits the stored error of a job, in bytes.
	maxJobError = 1024
	// maxCrashes is how many executors may die with a job before it becomes a dead letter.
	maxCrashes = 5
	// The backoff after a failed attempt, in ms, triples from minBackoff to maxBackoff. That allows five attempts in
	// a job's first minute, and two in each later one.
	minBackoff, maxBackoff = 1000, 30_000
	// backoffOwner names the holder that blocks claims during a backoff. As a holder, the backoff also binds clients
	// that use REF.WAITLAST, and its expiry wakes them.
	backoffOwner = "(backoff)"
)

// namesJobField reports whether a hash command such as HSET would change a field of a job in phonon_R.completions,
// which clients cannot do. The command's field names are the arguments 2, 2+step, and so on.
func (v *view) namesJobField(args [][]byte, step int) bool {
	if !isCompletionsKey(unsafeString(args[1])) || v.legacyWritableJobFields() {
		return false
	}
	for i := 2; i < len(args); i += step {
		// Deleting the queue is harmless, and repairs one that a client has written.
		if name := string(args[i]); isJobField(name) && (name != queueField || !cmdarg.Is(args[0], "HDEL")) {
			return true
		}
	}
	return false
}

func isCompletionsKey(key string) bool {
	return strings.HasSuffix(key, completionsSuffix) && strings.HasPrefix(key, phononPrefix)
}

func isJobField(name string) bool {
	switch name {
	case queueField, deadField, coalescingField:
		return true
	}
	return strings.HasSuffix(name, jobSuffix) || strings.HasSuffix(name, deadSuffix)
}

// job is the history of a completion. Its times are wall times in Unix ms, which remain valid in another group or
// cluster, and serve only for reports. The zero value means that the completion is not tracked.
type job struct {
	merged, ended     int64 // when the first update was merged, and when the completion was queued
	attempts, crashes int64 // failed attempts, and how many of them failed because the executor's session ended
	err               string
	failed            int64  // when err was reported; 0 if unknown
	session           string // that of the executor that reported err; "" if unknown
}

func (j job) encode() string {
	b := make([]byte, 0, 64+len(j.session)+len(j.err))
	for _, n := range [...]int64{j.merged, j.ended, j.attempts} {
		b = append(strconv.AppendInt(b, n, 10), ' ')
	}
	b = strconv.AppendInt(b, j.crashes, 10)
	if j.failed != 0 {
		b = strconv.AppendInt(append(b, '/'), j.failed, 10)
		b = append(append(b, '/'), j.session...)
	}
	return string(append(append(b, ' '), j.err...))
}

// jobOf returns the job of the generation whose fields start with prefix. ok is false if it has none.
func jobOf(h object.Hash, prefix string) (j job, ok bool) {
	cut := func(text, separator string) (n int64, rest string) {
		number, rest, _ := strings.Cut(text, separator)
		n, _ = cmdarg.ParseCount([]byte(number))
		return n, rest
	}
	text, ok := h.Get([]byte(prefix + jobSuffix))
	for _, n := range [...]*int64{&j.merged, &j.ended, &j.attempts} {
		*n, text = cut(text, " ")
	}
	text, j.err, _ = strings.Cut(text, " ")
	j.crashes, text = cut(text, "/")
	j.failed, j.session = cut(text, "/")
	return j, ok
}

// setError records a job's latest error. session is that of its executor. It may be "" for an aggregator, which lists
// its workers itself.
func (t *txn) setError(j *job, err, session string) {
	j.err = truncate(err, maxJobError)
	if !t.legacyUndatedErrors() {
		j.failed, j.session = t.wallNow(), session
	}
}

// trackedJob is like jobOf, but starts a job for a completion that has none.
func (t *txn) trackedJob(h object.Hash, prefix string) job {
	if j, ok := jobOf(h, prefix); ok {
		return j
	}
	return job{merged: t.wallNow(), ended: t.wallNow()}
}

// queueOf returns the field queueField of a phonon_R.completions hash, if it has one.
func (v *view) queueOf(h object.Hash) (queue string, indexed bool) {
	if v.legacyNoJobs() {
		return "", false
	}
	return h.Get([]byte(queueField))
}

// queueFull reports whether a phonon_R.completions hash may take no more generations.
func (v *view) queueFull(h object.Hash) bool {
	if queue, ok := v.queueOf(h); ok {
		return strings.Count(queue, " ")+1 >= maxQueued
	}
	return h.Len() >= maxCompletions
}

// setQueued adds a generation to queueField, or removes it, if h has that field.
func (v *view) setQueued(h object.Hash, generation string, queued bool) {
	queue, ok := v.queueOf(h)
	if !ok {
		return
	}
	list := slices.DeleteFunc(strings.Fields(queue), func(g string) bool { return g == generation })
	if queued {
		list = append(list, generation)
	}
	h.Set(queueField, strings.Join(list, " "))
}

func deadLetters(h object.Hash) int {
	text, _ := h.Get([]byte(deadField))
	n, _ := cmdarg.ParseCount([]byte(text))
	return int(n)
}

// countDeadLetters adds n to deadField, and creates or deletes it together with queueField.
func countDeadLetters(h object.Hash, n int) {
	total := deadLetters(h) + n
	if total <= 0 {
		h.Delete([]byte(deadField))
		h.Delete([]byte(queueField))
		return
	}
	if !h.Has([]byte(queueField)) {
		var queue []string
		eachWithSuffix(h, pendingSuffix, func(_ uint64, prefix string) bool {
			queue = append(queue, prefix)
			return true
		})
		slices.Sort(queue)
		h.Set(queueField, strings.Join(queue, " "))
	}
	h.Set(deadField, strconv.Itoa(total))
}

// executor returns the holder that executes the oldest completion, or nil. l is the lock record of the hash.
func (l *lock) executor() *holder.Holder {
	if h := l.holders.First(); h != nil && h.Until == 0 { // a holder that expires is a backoff
		return h
	}
	return nil
}

// claimedWith returns the executor if it has this token, or nil.
func (l *lock) claimedWith(token uint64) *holder.Holder {
	if h := l.executor(); h != nil && h.Token == token {
		return h
	}
	return nil
}

// backoff returns the delay in ms after a job's latest failure. first is the delay after its first one. The jitter
// spreads the retries of jobs that failed together; it derives from the claim's token, so all replicas agree.
func (j job) backoff(first int64, token uint64) int64 {
	delay := first
	for n := j.attempts; n > 1 && delay < maxBackoff; n-- {
		delay = min(3*delay, maxBackoff)
	}

	// Fibonacci hashing scatters consecutive tokens. The jitter is less than a quarter of the delay.
	const goldenRatio = 0x9e3779b97f4a7c15
	jitter := int64(token*goldenRatio>>33) % (delay / 4)
	return delay + jitter
}

// attempt describes a failed execution.
type attempt struct {
	executor    *holder.Holder
	err         string
	maxAttempts int64 // the job becomes a dead letter after this many attempts
	crashed     bool  // the executor's session has ended
}

// fail ends the claim on a resource's oldest completion, and counts a failed attempt. It returns the job, and either
// the delay until the next attempt or that the completion has become a dead letter.
//
// A crash causes no backoff: it is seldom the record's fault, and the session's TTL has already delayed the retry.
func (t *txn) fail(r resource, a attempt) (j job, delay int64, dead bool) {
	key := r.completions()
	c, _ := t.oldestCompletion(r)
	h, _ := get[object.Hash](&t.view, key)
	j = t.trackedJob(h, c.prefix)
	// The attempts during a mismatch were not the record's fault, so they do not count once it has ended.
	if isMismatch(j.err) && !isMismatch(a.err) && !t.isAggregator(r) && !t.legacyUnbound() {
		j.attempts = j.crashes
	}
	j.attempts = j.attempts + 1
	t.setError(&j, a.err, a.executor.Session())
	if a.crashed {
		j.crashes++
	}
	h = edit(t, h)
	h.Set(c.prefix+jobSuffix, j.encode())
	l := lock{mode: completions}
	exhausted := j.attempts >= a.maxAttempts || a.crashed && j.crashes >= maxCrashes
	dead = exhausted && !t.isAggregator(r) // an aggregator's dead letters are single rows, never a generation
	switch {
	case dead:
		h.Delete([]byte(c.prefix + pendingSuffix))
		h.Set(c.prefix+deadSuffix, strconv.FormatInt(c.modifications, 10))
		t.setQueued(h, c.prefix, false)
		countDeadLetters(h, 1)
	case !a.crashed:
		delay = j.backoff(t.machine().cfg.MinBackoff, a.executor.Token)
		l = t.backoffLock(delay)
	}
	t.addLockEvent(lockReleased, key, a.executor, "failed")
	t.putCompletions(r, h, l, "hset")
	return j, delay, dead
}

// backoffLock returns the lock of a queue whose oldest completion cannot be claimed for delay ms.
func (t *txn) backoffLock(delay int64) lock {
	backoff := &holder.Holder{Owner: backoffOwner, Token: t.newToken(), Holds: 1, Since: t.now(), Until: t.now() + delay}
	return lock{mode: completions, holders: holder.SetOf(backoff)}
}

// truncate cuts s to at most n bytes, without splitting a UTF-8 sequence.
func truncate(s string, n int) string {
	if len(s) <= n {
		return s
	}
	for cut := n; cut > n-utf8.UTFMax; cut-- {
		if utf8.RuneStart(s[cut]) {
			return s[:cut]
		}
	}
	return s[:n]
}

// abandonClaim ends the claim of an ended session on a resource's oldest completion. That counts against a job, so that
// a record that kills its executors, or makes them shut down, does not do so forever. reason is empty for
// SESSION.CLOSE.
func (t *txn) abandonClaim(key []byte, executor *holder.Holder, reason string) {
	r := resourceOf(string(key), completionsSuffix)
	if reason == "" && !t.legacyCloseIsNoAttempt() {
		reason = "it was closed"
	}
	if c, _ := t.oldestCompletion(r); reason == "" || !c.tracked {
		t.yieldCompletion(key, executor.Token)
		return
	}
	t.fail(r, attempt{
		executor:    executor,
		err:         "the session of executor " + executor.Owner + " ended: " + reason,
		maxAttempts: unlimitedAttempts,
		crashed:     true,
	})
}

// removeDeadLetter deletes a dead letter from h, which is being edited.
func (t *txn) removeDeadLetter(h object.Hash, prefix string) {
	t.deleteGeneration(h, prefix)
	h.Delete([]byte(prefix + deadSuffix))
	countDeadLetters(h, -1)
}

// requeue moves a dead letter to the end of the resource's queue, and returns its new generation.
//
// The application's database skips any generation that is not newer than the last one stored: see [resource]. So the
// letter needs a new generation, and the open generation, which will be stored after it, needs an even newer one.
func (t *txn) requeue(r resource, letter completion) (generation uint64) {
	key := r.completions()
	t.undefer(r)
	h, _ := get[object.Hash](&t.view, key)
	l := t.lockOfMode(key, completions)
	h = edit(t, h)
	letter.generation = t.newToken()
	t.carryAttempts(h, letter, letter.generation)
	t.removeDeadLetter(h, letter.prefix)
	letter.job = job{merged: letter.job.merged, ended: t.wallNow()}
	letter.tracked = true
	t.addCompletion(h, letter)
	t.putCompletions(r, h, l, "hset")
	t.renumber(r)
	return letter.generation
}
