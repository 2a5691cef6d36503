package console

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"phonond/client/admin"
)

// spellings returns the names that a typed text may mean: itself, and without the spaces that pasting often adds.
func spellings(text string) []string {
	return slices.Compact([]string{text, cmp.Or(strings.TrimSpace(text), text)})
}

// lockSearch is the result of a search for a lock.
type lockSearch struct {
	Text      string
	Locks     table[lockRow]
	ScanErr   error            // why Locks has only the exact matches
	Data      []admin.LockInfo // the keys with exactly this name that hold data
	OfClients *result[table[lockRow]]
}

// searchLocks lists the locks with exactly this name, then those that contain it, and then those that match it as a
// pattern. A name may look like a pattern that does not match it, as report[2027] does.
func searchLocks(r *request, typed string) (s lockSearch, err error) {
	names := spellings(typed)
	s.Text = names[len(names)-1]
	s.OfClients = fetch(r, func(ctx context.Context) (table[lockRow], error) {
		rows, err := r.topLocks(ctx, admin.TopQuery{
			By:         admin.LongestHeld,
			Count:      r.wanted("clients"),
			Client:     s.Text,
			MaxClients: 1,
		})
		return pageOfTop(r, "clients", rows), err
	})

	var list []admin.LockInfo
	for _, name := range names {
		found, err := r.keysNamed(name)
		if err != nil {
			return s, err
		}
		for _, l := range found {
			if l.Mode == "" {
				s.Data = append(s.Data, l)
			} else {
				list = append(list, l)
			}
		}
	}

	patterns := []string{"*" + admin.QuotePattern(s.Text) + "*"}
	if strings.ContainsAny(s.Text, "*?[") {
		patterns = append(patterns, s.Text)
	}
	for _, pattern := range patterns {
		if s.ScanErr == nil && len(list) < r.wanted("from") {
			list, s.ScanErr = r.appendMatches(list, pattern)
		}
	}
	if len(list) == 0 {
		err = s.ScanErr
	}
	s.Locks = pageOfTop(r, "from", rowsOf(list))
	return s, err
}

// keysNamed describes the key with a name in each database that has one. A key that holds data has no mode.
func (r *request) keysNamed(key string) ([]admin.LockInfo, error) {
	if !r.may("LOCK.INFO", key) {
		return nil, nil
	}
	return inAllDatabases(r.ctx, r, func(a admin.Admin) ([]admin.LockInfo, error) {
		switch l, err := describeLock(r.ctx, a, key, 1); {
		case errors.Is(err, redis.Nil):
			return nil, nil
		case holdsData(err):
			return []admin.LockInfo{{Key: key, DB: a.DB()}}, nil
		default:
			return []admin.LockInfo{l}, err
		}
	})
}

// appendMatches scans for the locks that match a pattern, and appends those that list lacks.
func (r *request) appendMatches(list []admin.LockInfo, pattern string) ([]admin.LockInfo, error) {
	found, err := inAllDatabases(r.ctx, r, func(a admin.Admin) ([]admin.LockInfo, error) {
		return a.Locks(r.ctx, admin.LockFilter{Match: pattern, Most: r.wanted("from")})
	})
	if len(found) <= r.rows { // a longer list is in scan order, which is the same for all its pages
		slices.SortStableFunc(found, func(a, b admin.LockInfo) int { return strings.Compare(a.Key, b.Key) })
	}
	return append(list, slices.DeleteFunc(found, func(l admin.LockInfo) bool {
		return slices.ContainsFunc(list, func(known admin.LockInfo) bool { return known.Key == l.Key && known.DB == l.DB })
	})...), err
}
