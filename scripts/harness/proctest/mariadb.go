//go:build unix

package proctest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// MariaDB is a MariaDB server that trusts whoever can reach its Unix socket. A commit survives a crash of the server,
// but is not synced.
type MariaDB struct {
	*Process // the server's most recent process
	Socket   string
	dir      string
}

// StartMariaDB creates a server in a temporary directory, and waits until it listens.
func StartMariaDB(ctx context.Context) (*MariaDB, error) {
	dir, err := os.MkdirTemp("", "phonond-mariadb-")
	if err != nil {
		return nil, err
	}
	m := &MariaDB{Socket: filepath.Join(dir, "socket"), dir: dir}
	if err := m.create(ctx); err != nil {
		m.Close()
		return nil, err
	}
	return m, nil
}

// create restarts the new server once, because InnoDB cannot recover files that it has never flushed.
func (m *MariaDB) create(ctx context.Context) error {
	if err := m.Start(ctx); err != nil {
		return err
	}
	if err := m.Terminate(); err != nil {
		return err
	}
	select {
	case <-m.Done():
		return m.Start(ctx)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Start restarts a stopped server, and waits until it listens.
func (m *MariaDB) Start(ctx context.Context) error {
	log, err := os.Create(filepath.Join(m.dir, "log"))
	if err != nil {
		return err
	}
	defer log.Close() // the child process has its own copy of the descriptor
	cmd := exec.Command("/usr/sbin/mariadbd", "--no-defaults", "--datadir="+m.dir, "--socket="+m.Socket,
		"--skip-networking", "--skip-grant-tables", "--character-set-server=utf8mb4", "--innodb-log-file-size=4M",
		"--innodb-flush-log-at-trx-commit=2", "--tmpdir="+m.dir) // a server that starts deletes others' temporary tables
	if os.Geteuid() == 0 {
		cmd.Args = append(cmd.Args, "--user=root")
	}
	cmd.Stderr = log
	m.Process, err = StartProcess(cmd)
	if err != nil {
		return fmt.Errorf("MariaDB is needed: %w", err)
	}
	var exited error
	err = Until(ctx, func() error {
		select {
		case <-m.Done():
			text, err := os.ReadFile(log.Name())
			exited = errors.Join(err, fmt.Errorf("MariaDB has exited:\n%s", text))
			return nil
		default:
		}
		text, err := os.ReadFile(log.Name())
		if err == nil && !strings.Contains(string(text), "ready for connections") {
			err = fmt.Errorf("MariaDB is not ready:\n%s", text)
		}
		return err
	})
	return errors.Join(exited, err)
}

// Crash kills the server, which breaks all connections.
func (m *MariaDB) Crash() {
	if m.Process != nil {
		m.Kill()
	}
}

// Close stops the server, and deletes its data.
func (m *MariaDB) Close() {
	m.Crash()
	os.RemoveAll(m.dir)
}
