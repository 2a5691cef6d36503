//go:build unix

// Package pg runs the workloads' own statements in PostgreSQL.
package pg

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// With calls use with a new connection, because a fault may have broken earlier ones.
func With(ctx context.Context, url string, use func(*pgx.Conn) error) error {
	conn, err := pgx.Connect(ctx, url)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	return use(conn)
}

// Exec runs statements on a new connection.
func Exec(ctx context.Context, url, statements string) error {
	return With(ctx, url, func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, statements)
		return err
	})
}
