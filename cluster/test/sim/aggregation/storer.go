package aggregation

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"phonond/redisproto/resp"
)

// attempt is the state of a client that is storing a generation.
type attempt struct {
	claim    []resp.Value // the reply to AGG.CLAIM
	token    string
	cursor   string // "" after the last page
	rows     map[string]row
	rejected []string // the keys that the cluster has not been told of yet
	locked   bool
	checked  bool         // the guard is compared, and lacks the generation
	guard    []resp.Value // the last reply to AGG.GUARD
	done     []string     // the command that ends the attempt, once that is due
}

// storer is a client that stores generations.
type storer struct {
	*Workload
	rng      *rand.Rand
	name     string
	sessions int
	session  string
	renewAt  time.Duration
	attempt  *attempt
	old      bool // it sends the commands of 0.7.0
	flawless bool // it neither dies nor fails, and its database rejects no row
	idle     bool // the cluster has reported that nothing waits to be stored
}

const sessionTTL = 3 * time.Second

// Storer returns the step function of a client that stores generations, and retries dead letters as an operator would.
// One that is old sends the commands of 0.7.0.
func (w *Workload) Storer(rng *rand.Rand, name string, old bool) func(Do) error {
	s := &storer{Workload: w, rng: rng, name: name, old: old}
	return func(do Do) error {
		w.mu.Lock()
		defer w.mu.Unlock()
		for n := 1 + rng.IntN(4); n > 0 && !w.unstored; n-- {
			if err := s.step(do); err != nil {
				return err
			}
		}
		return nil
	}
}

func (s *storer) unlucky(odds int) bool { return !s.flawless && s.rng.IntN(odds) == 0 }

func (s *storer) step(do Do) error {
	if s.unlucky(60) {
		s.endAttempt()
		s.session = ""
	}
	switch {
	case s.session == "":
		s.sessions++
		v, _, ok, err := s.send(do, "SESSION.OPEN", fmt.Sprint(sessionTTL.Milliseconds()), "ID", fmt.Sprint(s.name, "-", s.sessions))
		if ok {
			s.session, s.renewAt = v.Str, s.now()+sessionTTL/3
		}
		return err
	case s.now() > s.renewAt && !s.unlucky(3): // an attempt outlives its session
		s.renewAt = s.now() + sessionTTL/3
		_, err := s.sendInSession(do, "SESSION.KEEPALIVE", s.session)
		return err
	case s.attempt != nil:
		return s.store(do)
	case s.unlucky(6):
		return s.retryDeadLetters(do)
	case s.idle && s.unlucky(10):
		_, err := s.checkIdle(do)
		return err
	}
	return s.claim(do)
}

// sendInSession returns the elements of a reply, or nil.
func (s *storer) sendInSession(do Do, args ...string) ([]resp.Value, error) {
	v, _, _, err := s.send(do, args...)
	if strings.HasPrefix(v.Str, "NOSESSION ") {
		s.session = ""
	}
	return v.Elems, err
}

func (s *storer) claim(do Do) error {
	args := []string{"AGG.CLAIM", Name, fmt.Sprint(s.name, "-", s.sessions), "SESSION", s.session, "EVERY", "1"}
	if !s.flawless {
		args[6] = strconv.Itoa(1 << s.rng.IntN(12))
	}
	if s.unlucky(10) {
		args = append(args, "LEAVE")
	}
	reply, err := s.sendInSession(do, slices.Concat(args, columns)...)
	s.idle = len(reply) > 0 && reply[1].Int == 0
	if len(reply) > 0 && reply[0].Str == "claimed" {
		s.attempt = &attempt{claim: reply, token: fmt.Sprint(reply[3].Int), cursor: "0", rows: map[string]row{}}
	}
	return err
}

// store takes the next step of the protocol in docs/reference/commands.md.
func (s *storer) store(do Do) error {
	a, db := s.attempt, &s.db
	if db.lockedBy != nil && s.now() > db.lockedUntil {
		db.lockedBy = nil
	}
	switch {
	case a.done != nil:
		s.endAttempt()
		guard := db.generation
		_, _, ok, err := s.send(do, a.done...)
		if ok && a.done[0] == "AGG.DONE" && db.generation == guard {
			db.unreported = false
		}
		return err
	case s.unlucky(40):
		a.done = []string{"REF.FAIL", Name, a.token, "the database is down", "MAXATTEMPTS", "1"}
	case !a.locked && db.lockedBy != nil:
	case !a.locked:
		a.locked, db.lockedBy, db.lockedUntil = true, a, s.now()+transactionTimeout
	case len(a.rejected) > 0:
		return s.reject(do)
	case db.lockedBy != a: // the client notices the timeout only at its next statement
		a.done = []string{"REF.FAIL", Name, a.token, "the transaction has timed out"}
	case !a.checked:
		return s.check(do)
	case a.cursor != "":
		return s.read(do)
	default:
		s.commit()
	}
	return nil
}

// verdict asks the cluster about the guard. token is empty at the start of a worker.
func (s *storer) verdict(do Do, token string) (verdict string, reply []resp.Value, err error) {
	db := s.db.tables
	args := []string{"AGG.GUARD", Name, cmp.Or(token, "0"), "table:views", fmt.Sprint(db.generation), db.positions}
	switch {
	case s.old && token == "":
		args = []string{"AGG.CHECK", Name, fmt.Sprint(db.generation)}
	case s.old:
		args = []string{"AGG.CHECK", Name, fmt.Sprint(db.generation), token, db.positions}
	case db.binding != "":
		args = append(args, db.binding)
	}
	v, _, _, err := s.send(do, args...)
	if len(v.Elems) == 0 {
		return v.Str, nil, err
	}
	verdict = v.Elems[0].Str
	if db.foreign && !s.resolved && s.unboundAt == 0 && verdict != "suspect" {
		s.violation("another cluster's guard gets the verdict %s", verdict)
	}
	return verdict, v.Elems, err
}

// check compares the guard, which is locked.
func (s *storer) check(do Do) error {
	a, positions := s.attempt, s.db.positions
	verdict, reply, err := s.verdict(do, a.token)
	switch {
	case verdict == "stored":
		a.done = []string{"AGG.DONE", Name, a.token, positions}
	case verdict == "store":
		a.checked, s.checksGuard, a.guard = true, true, reply
	case verdict == "missing", strings.HasPrefix(verdict, "MISMATCH "):
		s.endAttempt()
		s.send(do, "REF.FAIL", Name, a.token, verdict) // a broken connection fails the next command too
		return s.resolve(do)
	default:
		s.endAttempt()
	}
	return err
}

// checkIdle makes the checks of a worker that starts while nothing waits. It reports whether the guard matches.
func (s *storer) checkIdle(do Do) (matches bool, err error) {
	if !s.old {
		if v, _, _, err := s.send(do, "AGG.BIND", Name, "table:VIEWS"); strings.HasPrefix(v.Str, "MISMATCH ") {
			s.violation("the aggregator's own table is refused: %s", v.Str)
		} else if err != nil {
			return false, err
		}
	}
	verdict, _, err := s.verdict(do, "")
	if verdict == "missing" && s.sabotages > 0 {
		return false, s.resolve(do)
	}
	return verdict == "store", err
}

func (s *storer) read(do Do) error {
	a := s.attempt
	v, _, ok, err := s.send(do, slices.Concat([]string{"AGG.READ", Name, a.token, a.cursor}, columns)...)
	if !ok {
		s.endAttempt()
		return err
	}
	a.cursor = v.Elems[0].Str
	if a.cursor == "0" {
		a.cursor = ""
	}
	for cells := range slices.Chunk(v.Elems[1].Elems, 5) {
		var n [4]int64
		for i := range n {
			n[i], _ = strconv.ParseInt(cells[1+i].Str, 10, 64)
		}
		if key := cells[0].Str; (strings.HasSuffix(key, "3") || defers(key)) && s.unlucky(2) {
			a.rejected = append(a.rejected, key)
		} else {
			a.rows[key] = row{n: n[0], low: n[1], high: n[2], latest: n[3]}
		}
	}
	return err
}

// defers reports whether it is the table's fault if the database rejects a key.
func defers(key string) bool { return strings.HasSuffix(key, "5") }

func (s *storer) reject(do Do) error {
	a := s.attempt
	key := a.rejected[0]
	first, args := s.rejected, []string{"AGG.REJECT", Name, a.token, key, "rejected"}
	if defers(key) {
		a.checked = s.old // the binding must have the row
		first, args = s.deferred, []string{"AGG.DEFER", Name, a.token, "no partition", key}
	}
	if _, ok := first[key]; !ok {
		first[key] = s.now()
	}
	_, _, ok, err := s.send(do, args...)
	a.rejected = a.rejected[1:]
	if !ok {
		s.endAttempt()
	}
	return err
}

func (s *storer) commit() {
	a, db := s.attempt, &s.db
	for key, r := range a.rows {
		db.upsert(key, r)
	}
	if !s.old {
		db.positions, db.binding, db.foreign = a.guard[1].Str, a.guard[2].Str, false
	} else if s.unboundAt = s.now(); a.claim[4].Kind == resp.Bulk {
		db.positions = a.claim[4].Str
	}
	db.generation = a.claim[5].Int
	db.lockedBy = nil
	db.unreported = true
	a.done = []string{"AGG.DONE", Name, a.token, db.positions}
}

// endAttempt rolls back the attempt's transaction, if it has one.
func (s *storer) endAttempt() {
	if s.db.lockedBy == s.attempt {
		s.db.lockedBy = nil
	}
	s.attempt = nil
}

func (s *storer) retryDeadLetters(do Do) error {
	records, _, _, err := s.send(do, "REF.INSPECT", Name)
	for _, record := range records.Elems {
		if record.Field("state").Str == "dead" && err == nil {
			_, _, _, err = s.send(do, "REF.RETRY", Name, fmt.Sprint(record.Field("generation").Int))
		}
	}
	return err
}
