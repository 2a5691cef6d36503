//go:build libsqlite3

package main

import (
	"database/sql"
	"errors"

	"github.com/mattn/go-sqlite3"
)

// open returns a pool whose transactions wait up to ten seconds for other writers.
func open(path string) (*sql.DB, error) {
	return sql.Open("sqlite3", path+"?_busy_timeout=10000&_txlock=immediate")
}

// rejected reports whether the database refuses the data itself.
func rejected(err error) bool {
	e, ok := errors.AsType[sqlite3.Error](err)
	return ok && e.Code == sqlite3.ErrConstraint
}
