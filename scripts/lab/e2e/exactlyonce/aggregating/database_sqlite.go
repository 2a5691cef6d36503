//go:build unix

package aggregating

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

const sqliteSchema = `PRAGMA journal_mode = WAL;
	CREATE TABLE totals (key text PRIMARY KEY, n integer, total integer, writes integer DEFAULT 1);
	CREATE TRIGGER poison BEFORE INSERT ON totals WHEN NEW.key = '` + rejectedKey + `' BEGIN SELECT RAISE(ABORT, 'poison'); END;
	CREATE TRIGGER count_write AFTER UPDATE OF n ON totals BEGIN UPDATE totals SET writes = writes + 1 WHERE key = NEW.key; END`

// sqlite is a directory of databases. It uses SQLite's shell, so that the lab needs no C compiler.
type sqlite struct {
	dir     string
	lockers []*exec.Cmd // each holds the write lock of a database
}

func startSQLite(context.Context) (server, error) {
	dir, err := os.MkdirTemp("", "phonond-sqlite-")
	return &sqlite{dir: dir}, err
}

func (s *sqlite) path(name string) string { return filepath.Join(s.dir, name+".db") }

func (s *sqlite) url(name string) string { return "sqlite:" + s.path(name) }

func sqliteShell(ctx context.Context, args ...string) *exec.Cmd {
	options := []string{"-init", os.DevNull, "-batch", "-bail", "-separator", " ", "-cmd", ".timeout 30000"}
	return exec.CommandContext(ctx, "sqlite3", append(options, args...)...)
}

func (s *sqlite) exec(ctx context.Context, name, statements string) error {
	_, err := s.query(ctx, name, statements)
	return err
}

func (s *sqlite) query(ctx context.Context, name, statement string) ([]string, error) {
	out, err := sqliteShell(ctx, s.path(name), statement).CombinedOutput()
	if err != nil {
		return nil, fmt.Errorf("sqlite3: %w: %s", err, out)
	}
	return strings.FieldsFunc(string(out), func(r rune) bool { return r == '\n' }), nil
}

func (s *sqlite) create(ctx context.Context, name string) error {
	return s.exec(ctx, name, sqliteSchema)
}

func (s *sqlite) admit(ctx context.Context, name string) error {
	return s.exec(ctx, name, "BEGIN IMMEDIATE; DROP TRIGGER poison; COMMIT")
}

func (s *sqlite) copy(ctx context.Context, from, to string) error {
	return s.exec(ctx, from, fmt.Sprintf(".backup %q", s.path(to)))
}

func (s *sqlite) restore(ctx context.Context, name, from string) error {
	return s.exec(ctx, name, fmt.Sprintf(".restore %q", s.path(from)))
}

// stop has other processes take the write locks, because there is no server to crash.
func (s *sqlite) stop(ctx context.Context) error {
	paths, err := filepath.Glob(s.path("*"))
	if err != nil {
		return err
	}
	for _, path := range paths {
		locker := sqliteShell(ctx, path)
		in, err1 := locker.StdinPipe()
		out, err2 := locker.StdoutPipe()
		if err := errors.Join(err1, err2, locker.Start()); err != nil {
			return err
		}
		s.lockers = append(s.lockers, locker)
		fmt.Fprintln(in, "BEGIN EXCLUSIVE; SELECT 'locked';") // if that fails, there is no reply
		if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
			return fmt.Errorf("cannot lock %s: %w", path, err)
		}
	}
	return nil
}

func (s *sqlite) start(context.Context) error {
	s.unlock()
	return nil
}

func (s *sqlite) unlock() {
	for _, locker := range s.lockers {
		locker.Process.Kill()
		locker.Wait()
	}
	s.lockers = nil
}

func (s *sqlite) Close() {
	s.unlock()
	os.RemoveAll(s.dir)
}
