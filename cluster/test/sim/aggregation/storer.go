package aggregation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"phonond/redisproto/resp"
)

// database is the table of totals, and the guard.
type database struct {
	rows       map[string]row
	generation int64
	positions  string
	// lockedBy is the attempt whose transaction has locked the guard. The database ends it at lockedUntil.
	lockedBy    *attempt
	lockedUntil time.Duration
}

const transactionTimeout = 4 * time.Second

type row struct{ n, low, high, latest int64 }

func (db *database) upsert(key string, r row) {
	if old, ok := db.rows[key]; ok {
		r = row{n: old.n + r.n, low: min(old.low, r.low), high: max(old.high, r.high), latest: r.latest}
	}
	db.rows[key] = r
}

// attempt is the state of a client that is storing a generation.
type attempt struct {
	claim    []resp.Value // the reply to AGG.CLAIM
	token    string
	cursor   string // "" after the last page
	rows     map[string]row
	rejected []string // the keys that the cluster has not been told of yet
	locked   bool
	done     []string // the command that ends the attempt, once that is due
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
	flawless bool // it neither dies nor fails, and its database rejects no row
	idle     bool // the cluster has reported that nothing waits to be stored
}

const sessionTTL = 3 * time.Second

// Storer returns the step function of a client that stores generations, and retries dead letters as an operator would.
func (w *Workload) Storer(rng *rand.Rand, name string) func(Do) error {
	s := &storer{Workload: w, rng: rng, name: name}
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

// store takes the next step of the protocol in docs/commands.md.
func (s *storer) store(do Do) error {
	a, db := s.attempt, &s.db
	if db.lockedBy != nil && s.now() > db.lockedUntil {
		db.lockedBy = nil
	}
	switch {
	case a.done != nil:
		s.endAttempt()
		_, _, _, err := s.send(do, a.done...)
		return err
	case s.unlucky(40):
		a.done = []string{"REF.FAIL", Name, a.token, "the database is down", "MAXATTEMPTS", "1"}
	case !a.locked && db.lockedBy != nil:
	case !a.locked && db.generation >= a.claim[1].Int:
		a.done = []string{"AGG.DONE", Name, a.token, db.positions}
	case !a.locked:
		a.locked, db.lockedBy, db.lockedUntil = true, a, s.now()+transactionTimeout
	case len(a.rejected) > 0:
		return s.reject(do)
	case db.lockedBy != a: // the client notices the timeout only at its next statement
		a.done = []string{"REF.FAIL", Name, a.token, "the transaction has timed out"}
	case a.cursor != "":
		return s.read(do)
	default:
		s.commit()
	}
	return nil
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
		if key := cells[0].Str; strings.HasSuffix(key, "3") && s.unlucky(2) {
			a.rejected = append(a.rejected, key)
		} else {
			a.rows[key] = row{n: n[0], low: n[1], high: n[2], latest: n[3]}
		}
	}
	return err
}

func (s *storer) reject(do Do) error {
	a := s.attempt
	key := a.rejected[0]
	if _, ok := s.rejected[key]; !ok {
		s.rejected[key] = s.now()
	}
	_, _, ok, err := s.send(do, "AGG.REJECT", Name, a.token, key, "rejected")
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
	if positions := a.claim[4]; positions.Kind == resp.Bulk {
		db.positions = positions.Str
	}
	db.generation = a.claim[5].Int
	db.lockedBy = nil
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
