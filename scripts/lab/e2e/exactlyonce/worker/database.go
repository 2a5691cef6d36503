package main

import (
	"database/sql"
	"path"
	"strings"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
)

func openDatabase() (*sql.DB, error) {
	switch scheme, rest, _ := strings.Cut(*database, ":"); scheme {
	case "mysql":
		return sql.Open("mysql", "unix("+path.Dir(rest)+")/"+path.Base(rest))
	case "sqlite":
		return sql.Open("sqlite3", rest)
	}
	return sql.Open("pgx", *database)
}
