package client

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"net"
	"reflect"
	"slices"
	"strings"

	"phonond/client/internal/sqltable"
)

// databaseError is the code of an error that a database has sent. Only the members for that database are set.
type databaseError struct {
	state, routine string // PostgreSQL's SQLSTATE, and the function that has raised it
	mysql, sqlite  int64  // MySQL's error number, and SQLite's primary result code
}

// errorList lists errors of each database. A SQLSTATE may be a prefix, such as a class.
type errorList struct {
	states, routines []string
	mysql, sqlite    []int64
}

var (
	// rowErrors concern a row rather than the database or the program: invalid data, violated constraints and check
	// options, exceeded limits, text outside the column's character set, and errors that a trigger raises.
	// 21000 means that two keys are one to the database. Halving separates them.
	rowErrors = errorList{
		states: []string{"21000", "22", "23", "44", "54", "P0001"},
		mysql: []int64{
			1048, 1062, 1264, 1265, 1267, 1270, 1271, 1292, 1300, 1365, 1366, 1367, 1369, 1406, 1411, 1416, 1441, 1451,
			1452, 1586, 1644, 1690, 1977, 3140, 3141, 3157, 3819, 4025,
		},
		sqlite: []int64{18, 19, 20},
	}
	// tableErrors hit some rows, which can be stored once the table is mended: an exhausted id, a generated column in the
	// key, and a missing partition or privilege. PostgreSQL gives the last two the states of a violated CHECK and policy.
	// Its messages are translated, so only the routine tells them apart.
	tableErrors = errorList{
		states:   []string{"2200H", "428C9"},
		routines: []string{"ExecFindPartition", "aclcheck_error", "nextval_internal"},
		mysql:    []int64{167, 1467, 1526, 1591, 1748, 1906, 3105, 4084},
	}
	// idOverflowErrors say that a bigint cannot be narrowed. Rows are sent in their columns' types, so it is a sequence's.
	idOverflowErrors = errorList{routines: []string{"int82", "int84"}}
	rangeErrors      = errorList{mysql: []int64{1264}}
	duplicateErrors  = errorList{states: []string{"23505"}, mysql: []int64{1062, 1586}}
	// globalErrors never make a dead letter, even if they hit a single row: a broken connection, a conflict, a timeout,
	// a lack of disk or memory, a read-only database, a missing table or privilege, a shutdown, and corruption.
	// PostgreSQL's 42501 is not listed, because row-level security raises it too.
	globalErrors = errorList{
		states: []string{
			"08", "25006", "25P03", "25P04", "26000", "28", "3D", "3F", "40", "42P01", "42P05", "53", "55006", "55P03",
			"57", "58", "XX001", "XX002",
		},
		mysql: []int64{
			1020, 1021, 1030, 1037, 1038, 1040, 1041, 1044, 1045, 1047, 1049, 1053, 1114, 1142, 1143, 1146, 1180, 1205,
			1206, 1213, 1226, 1227, 1290, 1317, 1412, 1792, 1836, 1927, 1969, 3024, 3572,
		},
		sqlite: []int64{3, 5, 6, 7, 8, 9, 10, 11, 13, 14, 15, 17, 23, 26},
	}
	conflictErrors     = errorList{states: []string{"40001", "40P01"}, mysql: []int64{1213}}
	lockedErrors       = errorList{sqlite: []int64{5, 6}}
	missingTableErrors = errorList{states: []string{"42P01"}, mysql: []int64{1146}}
	// badDataErrors say that a parameter is no value of its type, such as text with a NUL byte.
	badDataErrors = errorList{states: []string{"22"}}
	// abortedErrors say that an earlier statement of the transaction has failed.
	abortedErrors = errorList{states: []string{"25P02"}}
	// poolerErrors say that a prepared statement is missing, or exists already.
	poolerErrors = errorList{states: []string{"26000", "42P05"}}
)

func (e databaseError) is(list errorList) bool {
	inClass := func(class string) bool { return strings.HasPrefix(e.state, class) }
	return slices.ContainsFunc(list.states, inClass) || slices.Contains(list.mysql, e.mysql) ||
		slices.Contains(list.sqlite, e.sqlite) || slices.Contains(list.routines, e.routine)
}

// findDatabaseError returns the first error of a database in err's tree. It knows the drivers' errors by their shape,
// so that this package imports none of them.
func findDatabaseError(err error) (_ databaseError, ok bool) {
	if err == nil {
		return databaseError{}, false
	}
	if stated, ok := err.(interface{ SQLState() string }); ok {
		e := databaseError{state: stated.SQLState()}
		if v := reflect.Indirect(reflect.ValueOf(err)); v.Kind() == reflect.Struct {
			e.routine = v.FieldByName("Routine").String()
		}
		return e, true
	}
	kind := strings.TrimPrefix(reflect.TypeOf(err).String(), "*")
	if coded, ok := err.(interface{ Code() int }); ok && strings.Contains(kind, "sqlite") {
		// The low byte of an extended result code is the primary code.
		return databaseError{sqlite: int64(coded.Code() & 0xff)}, true
	}
	if v := reflect.Indirect(reflect.ValueOf(err)); v.Kind() == reflect.Struct {
		switch {
		case kind == "mysql.MySQLError" && v.FieldByName("Number").CanUint():
			return databaseError{mysql: int64(v.FieldByName("Number").Uint())}, true
		case kind == "sqlite3.Error" && v.FieldByName("Code").CanInt():
			return databaseError{sqlite: v.FieldByName("Code").Int()}, true
		}
	}

	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		for _, part := range joined.Unwrap() {
			if e, ok := findDatabaseError(part); ok {
				return e, true
			}
		}
	}
	return findDatabaseError(errors.Unwrap(err))
}

func isListed(err error, list errorList) bool {
	e, _ := findDatabaseError(err)
	return e.is(list)
}

func mentions(err error, texts ...string) bool {
	return slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(err.Error(), text) })
}

// errTable marks further errors that are like tableErrors.
var errTable = errors.New("table")

func isTablesFault(err error) bool {
	return (errors.Is(err, errTable) || isListed(err, tableErrors)) && !errors.Is(err, errPermanent)
}

func isDuplicate(err error) bool {
	return isListed(err, duplicateErrors) || isListed(err, rowErrors) && mentions(err, "UNIQUE constraint") // SQLite's
}

// isIDOverflow reports whether a number is out of range that is in none of the written columns.
func isIDOverflow(err error, written []sqltable.Column) bool {
	named := func(c sqltable.Column) bool {
		return strings.Contains(strings.ToLower(err.Error()), "'"+strings.ToLower(c.Name)+"'")
	}
	return isListed(err, idOverflowErrors) || isListed(err, rangeErrors) && !slices.ContainsFunc(written, named)
}

// concernsRow reports whether an error of Store is known to be caused by some row.
func concernsRow(err error) bool {
	if errors.Is(err, errPermanent) || isTablesFault(err) || isUnfit(err) {
		return true
	}
	if e, ok := findDatabaseError(err); ok || isDifference(err) {
		return e.is(rowErrors)
	}
	// pgx and database/sql check the range of an integer before they send it.
	return mentions(err, "than maximum value for int", "than minimum value for int", "values with high bit set")
}

// isGlobal reports whether an error is known not to be the fault of a row.
func isGlobal(err error) bool {
	if isUnfit(err) { // its text may quote a row
		return false
	}
	if _, ok := errors.AsType[net.Error](err); ok || isListed(err, globalErrors) || lacksTable(err) || isDifference(err) {
		return true
	}
	broken := []error{context.Canceled, driver.ErrBadConn, sql.ErrConnDone, io.ErrUnexpectedEOF}
	// pgx and the MySQL driver have errors of their own for a broken connection.
	return slices.ContainsFunc(broken, func(target error) bool { return errors.Is(err, target) }) ||
		mentions(err, "conn closed", "invalid connection")
}

func isConflict(err error) bool { return isListed(err, conflictErrors) }

// lacksTable reports whether a statement has failed because a table does not exist. SQLite has no code for that.
func lacksTable(err error) bool {
	return isListed(err, missingTableErrors) || !isUnfit(err) && mentions(err, "no such table")
}

// mayLackTable is like lacksTable, but also true for the errors of an unknown driver.
func mayLackTable(err error) bool {
	_, known := findDatabaseError(err)
	return !known || lacksTable(err)
}

// advisePooler adds the remedy to the errors of a driver whose prepared statements a connection pooler does not track.
func advisePooler(err error) error {
	if !isListed(err, poolerErrors) {
		return err
	}
	return fmt.Errorf("%w; behind PgBouncer in transaction mode, set its max_prepared_statements, or add "+
		"default_query_exec_mode=exec to the connection string of pgx", err)
}
