//go:build libsqlite3

package main

// Without the tag, this driver would compile SQLite itself, which takes a minute.
import _ "github.com/mattn/go-sqlite3"
