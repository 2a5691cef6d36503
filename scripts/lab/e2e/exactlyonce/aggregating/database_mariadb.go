//go:build unix

package aggregating

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"strings"

	_ "github.com/go-sql-driver/mysql"

	"phonond/scripts/harness/proctest"
)

const mariaDBSchema = "CREATE TABLE totals (`key` varchar(64) PRIMARY KEY, n bigint, total bigint, writes bigint DEFAULT 1," +
	"CONSTRAINT poison CHECK (`key` <> '" + rejectedKey + "'));" +
	"CREATE TRIGGER count_write BEFORE UPDATE ON totals FOR EACH ROW SET NEW.writes = OLD.writes + 1"

type mariaDB struct{ *proctest.MariaDB }

func startMariaDB(ctx context.Context) (server, error) {
	m, err := proctest.StartMariaDB(ctx)
	return mariaDB{m}, err
}

func (m mariaDB) url(name string) string { return "mysql:" + m.Socket + "/" + name }

func (m mariaDB) exec(ctx context.Context, name, statements string) error {
	_, err := m.query(ctx, name, statements)
	return err
}

func (m mariaDB) query(ctx context.Context, name, statement string) (lines []string, _ error) {
	db, err := sql.Open("mysql", "unix("+m.Socket+")/"+name+"?multiStatements=true")
	if err != nil {
		return nil, err
	}
	defer db.Close()
	rows, err := db.QueryContext(ctx, statement)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	columns, err := rows.Columns()
	if err != nil {
		return nil, err
	}
	targets := make([]any, len(columns))
	for i := range columns {
		targets[i] = &columns[i]
	}
	for rows.Next() {
		if err := rows.Scan(targets...); err != nil {
			return nil, err
		}
		lines = append(lines, strings.Join(columns, " "))
	}
	return lines, rows.Err()
}

func (m mariaDB) create(ctx context.Context, name string) error {
	return cmp.Or(m.exec(ctx, "", "CREATE DATABASE "+name), m.exec(ctx, name, mariaDBSchema))
}

func (m mariaDB) admit(ctx context.Context, name string) error {
	return m.exec(ctx, name, "ALTER TABLE totals DROP CONSTRAINT poison")
}

func (m mariaDB) copy(ctx context.Context, from, to string) error {
	return cmp.Or(m.exec(ctx, "", fmt.Sprintf(`CREATE DATABASE %[2]s; CREATE TABLE %[2]s.totals LIKE %[1]s.totals;
		CREATE TABLE %[2]s.phonond_aggregators LIKE %[1]s.phonond_aggregators`, from, to)), m.restore(ctx, to, from))
}

// restore locks the guards of both databases first, as the workers do, which keeps them out until it commits. It takes
// no gap locks, for which a worker that holds a guard would wait to write its binding.
func (m mariaDB) restore(ctx context.Context, name, from string) error {
	return m.exec(ctx, name, fmt.Sprintf(`SET TRANSACTION ISOLATION LEVEL READ COMMITTED; BEGIN;
		UPDATE %[1]s.phonond_aggregators SET generation = generation WHERE db >= 0;
		UPDATE phonond_aggregators SET generation = 0 WHERE db >= 0;
		REPLACE INTO phonond_aggregators SELECT * FROM %[1]s.phonond_aggregators;
		DELETE FROM totals;
		INSERT INTO totals SELECT * FROM %[1]s.totals;
		COMMIT`, from))
}

func (m mariaDB) stop(context.Context) error {
	m.Crash()
	return nil
}

func (m mariaDB) start(ctx context.Context) error { return m.Start(ctx) }
