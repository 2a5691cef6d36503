package console

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"

	"phonond/client"
)

// maxRows is how many locks or sessions a page shows.
const maxRows = 200

// locks is a list of locks.
type locks struct {
	Orders []tab
	Rows   []client.LockInfo
	More   string            // says that there are more
	Match  string            // what was searched
	Held   []client.LockInfo // by clients with the searched text
}

// orders are the ways to sort locks.
var orders = []struct{ by, text string }{
	{client.LongestHeld, "Held longest"}, {client.LongestWaited, "Waited for longest"}, {client.MostWanted, "Most wanted"},
}

func readLocks(ctx context.Context, admin *user, q url.Values) (any, error) {
	match, by := q.Get("match"), strings.ToUpper(q.Get("by"))
	l := locks{Match: match}
	var err error
	if match != "" {
		if !strings.ContainsAny(match, `*?[\`) {
			l.Held, _ = admin.Foremost(ctx, client.LongestHeld, maxRows, match) // the user may not see them
			match = "*" + match + "*"
		}
		l.Rows, err = admin.Locks(ctx, client.LockFilter{Match: match, Most: maxRows + 1})
	} else if by == "" { // begin with those that hold others up
		by = client.LongestWaited
		if l.Rows, err = admin.Foremost(ctx, by, maxRows+1, ""); err == nil && len(l.Rows) == 0 {
			by = client.LongestHeld
		}
	}
	if match == "" && len(l.Rows) == 0 && err == nil {
		l.Rows, err = admin.Foremost(ctx, by, maxRows+1, "")
	}
	for _, o := range orders {
		l.Orders = append(l.Orders, tab{"/locks?by=" + strings.ToLower(o.by), o.text, match == "" && o.by == by})
	}
	l.truncate()
	return l, err
}

// truncate leaves as many locks as a page shows.
func (l *locks) truncate() {
	if len(l.Rows) > maxRows {
		l.Rows, l.More = l.Rows[:maxRows], fmt.Sprintf("Only the first %d are shown: search for a part of the key.", maxRows)
	}
}

// lock is the page of a lock.
type lock struct {
	client.LockInfo
	Audits []client.Audit // when it was taken by force
}

// Taken returns how many permits of a semaphore are taken.
func (l lock) Taken() (n int64) {
	for _, h := range l.Holders {
		n += h.Holds
	}
	return n
}

// Forcible reports whether the page offers to take the lock. A string of SET NX that never expires may as well be data.
func (l lock) Forcible() bool { return l.Native || l.FreeMs >= 0 || strings.HasSuffix(l.Key, ".lock") }

// errNoLock is the error for a key that holds data.
var errNoLock = errors.New("this key holds data, and is not a lock")

func holdsData(err error) bool { return err != nil && strings.Contains(err.Error(), "WRONGTYPE") }

func readLock(ctx context.Context, admin *user, q url.Values) (any, error) {
	key := q.Get("key")
	info, err := admin.Lock(ctx, key)
	if holdsData(err) {
		return nil, errNoLock
	}
	if errors.Is(err, redis.Nil) {
		info, err = client.LockInfo{Key: key}, nil // nobody holds it
	}
	l := lock{LockInfo: info}
	audits, _ := admin.Audits(ctx) // the user may not see them
	for _, a := range audits {
		if a.Key == key {
			l.Audits = append(l.Audits, a)
		}
	}
	return l, err
}

// holder is the page of somebody who holds locks: an owner, a client or a session.
type holder struct {
	Name     string
	Sessions []client.SessionInfo
	Locks    []client.LockInfo
	More     string
}

func readHolder(ctx context.Context, admin *user, q url.Values) (any, error) {
	h := holder{Name: q.Get("name")}
	if h.Name == "" {
		return h, errors.New("whose locks? Say a part of the owner, the address or the session")
	}
	rows, err := admin.Foremost(ctx, client.LongestHeld, maxRows+1, h.Name)
	l := locks{Rows: rows}
	l.truncate()
	h.Locks, h.More = l.Rows, l.More
	sessions, _ := admin.Sessions(ctx)
	for _, s := range sessions {
		if s.ID == h.Name || s.Name == h.Name || strings.Contains(s.Client, h.Name) {
			h.Sessions = append(h.Sessions, s)
		}
	}
	return h, err
}

// sessions is a part of the list of sessions.
type sessions struct {
	Rows []client.SessionInfo
	More int // how many are not shown
}

func readSessions(ctx context.Context, admin *user, _ url.Values) (any, error) {
	all, err := admin.Sessions(ctx)
	n := min(len(all), maxRows)
	return sessions{all[:n], len(all) - n}, err
}

// forceLock takes a lock from its holder.
func forceLock(ctx context.Context, admin *user, f url.Values) (string, error) {
	token, err := strconv.ParseUint(f.Get("token"), 10, 64)
	if err != nil {
		return "", errors.New("this holder has no token: delete the key instead")
	}
	if strings.TrimSpace(f.Get("reason")) == "" {
		return "", errors.New("say why: the reason is kept for others")
	}
	// During an upgrade, LOCK.FORCE still deletes any string. Other errors do not count: the user may lack the right to LOCK.INFO.
	if _, err := admin.Lock(ctx, f.Get("key")); holdsData(err) {
		return "", errNoLock
	}
	taken, err := admin.ForceLock(ctx, f.Get("key"), token, f.Get("reason"))
	if err == nil && !taken {
		err = errors.New("somebody else has the lock meanwhile, or nobody")
	}
	return "The lock was taken from its holder.", err
}

// references is the list of resources that processes have references to.
type references struct {
	Rows    []client.Resource
	Pending []string // with work that nobody does
}

func readReferences(ctx context.Context, admin *user, _ url.Values) (any, error) {
	rows, err := admin.Resources(ctx, maxRows)
	r := references{Rows: rows}
	if err == nil {
		r.Pending, err = admin.Pending(ctx)
	}
	return r, err
}

// resource is the page of one of them.
type resource struct {
	Name string
	client.ReferenceInfo
}

func readResource(ctx context.Context, admin *user, q url.Values) (any, error) {
	info, err := admin.References(ctx, q.Get("name"))
	return resource{q.Get("name"), info}, err
}
