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

// maxRows limits the locks or sessions on a page.
const maxRows = 200

// locks is the data of the lock list page.
type locks struct {
	Orders []tab
	Rows   []client.LockInfo
	More   string            // notice that the list is truncated
	Match  string            // search text
	Held   []client.LockInfo // locks of clients that match the search text
}

// orders lists the sort orders of the lock list.
var orders = []struct{ by, text string }{
	{client.LongestHeld, "Held longest"}, {client.LongestWaited, "Longest wait"}, {client.MostWanted, "Most waiters"},
}

func readLocks(ctx context.Context, admin *user, q url.Values) (any, error) {
	match, by := q.Get("match"), strings.ToUpper(q.Get("by"))
	l := locks{Match: match}
	var err error
	if match != "" {
		if !strings.ContainsAny(match, `*?[\`) {
			l.Held, _ = admin.Foremost(ctx, client.LongestHeld, maxRows, match) // ignore errors: the user may lack permission
			match = "*" + match + "*"
		}
		l.Rows, err = admin.Locks(ctx, client.LockFilter{Match: match, Most: maxRows + 1})
	} else if by == "" { // by default, show contended locks first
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

// truncate limits the list to maxRows.
func (l *locks) truncate() {
	if len(l.Rows) > maxRows {
		l.Rows, l.More = l.Rows[:maxRows], fmt.Sprintf("Only the first %d are shown: search by key to narrow the list.", maxRows)
	}
}

// lock is the data of the lock page.
type lock struct {
	client.LockInfo
	Audits []client.Audit // the forced releases of this lock
}

// Taken returns how many permits of a semaphore are taken.
func (l lock) Taken() (n int64) {
	for _, h := range l.Holders {
		n += h.Holds
	}
	return n
}

// Forcible reports whether the page offers to force-release the lock. It does not for a plain string without a
// TTL or .lock suffix, which might be data.
func (l lock) Forcible() bool { return l.Native || l.FreeMs >= 0 || strings.HasSuffix(l.Key, ".lock") }

// errNoLock is returned for a key that holds data rather than a lock.
var errNoLock = errors.New("this key holds data, not a lock")

func holdsData(err error) bool { return err != nil && strings.Contains(err.Error(), "WRONGTYPE") }

func readLock(ctx context.Context, admin *user, q url.Values) (any, error) {
	key := q.Get("key")
	info, err := admin.Lock(ctx, key)
	if holdsData(err) {
		return nil, errNoLock
	}
	if errors.Is(err, redis.Nil) {
		info, err = client.LockInfo{Key: key}, nil // nobody holds the lock
	}
	l := lock{LockInfo: info}
	audits, _ := admin.Audits(ctx) // ignore errors: the user may lack permission
	for _, a := range audits {
		if a.Key == key {
			l.Audits = append(l.Audits, a)
		}
	}
	return l, err
}

// holder is the data of the page that lists the locks of an owner, client or session.
type holder struct {
	Name     string
	Sessions []client.SessionInfo
	Locks    []client.LockInfo
	More     string
}

func readHolder(ctx context.Context, admin *user, q url.Values) (any, error) {
	h := holder{Name: q.Get("name")}
	if h.Name == "" {
		return h, errors.New("missing name: give part of an owner, address or session id")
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

// sessions is the data of the session list page.
type sessions struct {
	Rows []client.SessionInfo
	More int // number of sessions omitted
}

func readSessions(ctx context.Context, admin *user, _ url.Values) (any, error) {
	all, err := admin.Sessions(ctx)
	n := min(len(all), maxRows)
	return sessions{all[:n], len(all) - n}, err
}

// forceLock forcibly releases a lock.
func forceLock(ctx context.Context, admin *user, f url.Values) (string, error) {
	token, err := strconv.ParseUint(f.Get("token"), 10, 64)
	if err != nil {
		return "", errors.New("this holder has no token: delete the key instead")
	}
	if strings.TrimSpace(f.Get("reason")) == "" {
		return "", errors.New("a reason is required for the audit log")
	}
	// Until an upgrade is finished, LOCK.FORCE deletes any string, so check first. Ignore other errors: the
	// user may lack permission for LOCK.INFO.
	if _, err := admin.Lock(ctx, f.Get("key")); holdsData(err) {
		return "", errNoLock
	}
	taken, err := admin.ForceLock(ctx, f.Get("key"), token, f.Get("reason"))
	if err == nil && !taken {
		err = errors.New("the lock has since been released or changed holders")
	}
	return "The lock was released by force.", err
}

// references is the data of the page that lists the shared resources to which processes hold references.
type references struct {
	Rows    []client.Resource
	Pending []string // resources whose final value (completion) is waiting for a process to store it
}

func readReferences(ctx context.Context, admin *user, _ url.Values) (any, error) {
	rows, err := admin.Resources(ctx, maxRows)
	r := references{Rows: rows}
	if err == nil {
		r.Pending, err = admin.Pending(ctx)
	}
	return r, err
}

// resource is the data of the resource page.
type resource struct {
	Name string
	client.ReferenceInfo
}

func readResource(ctx context.Context, admin *user, q url.Values) (any, error) {
	info, err := admin.References(ctx, q.Get("name"))
	return resource{q.Get("name"), info}, err
}
