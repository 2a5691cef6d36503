package console

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"sync"
	"sync/atomic"

	"phonond/client/admin"
)

// request is one user's request for a page or an action.
type request struct {
	*user
	ctx   context.Context
	path  string
	query url.Values // for an action, also its form
	rows  int        // the most rows of a table

	parts         sync.WaitGroup // the reads begun by [fetch]
	onlyDatabase0 atomic.Bool
}

// result is a part of a page that may be unknown. A template that gets the value of a failed read fails.
type result[T any] struct {
	value T
	Err   error
}

// Get returns the value, or the error.
func (r *result[T]) Get() (T, error) { return r.value, r.Err }

// fetch starts to read a part of a page. The result is valid after r.parts.Wait.
func fetch[T any](r *request, read func(context.Context) (T, error)) *result[T] {
	part := new(result[T])
	r.parts.Go(func() {
		ctx, cancel := context.WithTimeout(r.ctx, partTimeout)
		defer cancel()
		part.value, part.Err = read(ctx)
	})
	return part
}

// database returns the API for the database that the request names, or for database 0.
func (r *request) database() (admin.Admin, error) {
	if !r.query.Has("db") {
		return r.Admin, nil
	}
	db, err := strconv.Atoi(r.query.Get("db"))
	if err != nil || db < 0 || db >= admin.Databases {
		return r.Admin, fmt.Errorf("the database must be a number from 0 to %d", admin.Databases-1)
	}
	return r.In(db), nil
}

// inAllDatabases concatenates the lists of all databases. If the user sees only database 0, the page says so.
func inAllDatabases[T any](ctx context.Context, r *request, list func(admin.Admin) ([]T, error)) ([]T, error) {
	all, err := admin.InAllDatabases(ctx, r.Admin, list)
	if errors.Is(err, admin.ErrSelectDenied) {
		r.onlyDatabase0.Store(true)
		return all, nil
	}
	return all, err
}
