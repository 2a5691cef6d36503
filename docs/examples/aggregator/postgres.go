//go:build !libsqlite3

package main

import (
	"database/sql"
	"errors"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/stdlib"
)

// open returns a pool, which replaces broken connections.
func open(url string) (*sql.DB, error) {
	config, err := pgx.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	config.ConnectTimeout = 5 * time.Second
	config.RuntimeParams["statement_timeout"] = "10s"
	config.RuntimeParams["idle_in_transaction_session_timeout"] = "10s" // frees the rows that a hung worker has locked
	return stdlib.OpenDB(*config), nil
}

// rejected reports whether the database refuses the data itself: a data exception or a violated constraint.
func rejected(err error) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && (strings.HasPrefix(e.Code, "22") || strings.HasPrefix(e.Code, "23"))
}
