//go:build unix

package proctest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
)

// Postgres is a PostgreSQL server on loopback, which trusts its user "postgres". It does not sync its files.
type Postgres struct {
	*Process // the server's most recent main process
	Addr     string
	bin, dir string
	flags    []string
}

// StartPostgres creates a server in a temporary directory, and waits until it accepts connections. flags are
// for the program postgres, and override the defaults.
func StartPostgres(ctx context.Context, flags ...string) (*Postgres, error) {
	initdb, err := exec.LookPath("initdb")
	if debian, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb"); len(debian) > 0 {
		initdb, err = debian[len(debian)-1], nil
	}
	if err != nil {
		return nil, fmt.Errorf("PostgreSQL is needed: %w", err)
	}
	p := &Postgres{bin: filepath.Dir(initdb), flags: flags}
	return p.create(ctx, "initdb", "--pgdata=data", "--username=postgres", "--auth=trust", "--encoding=UTF8",
		"--no-locale", "--no-sync")
}

// create runs a program that fills the directory "data", and starts the server on it.
func (p *Postgres) create(ctx context.Context, program string, args ...string) (_ *Postgres, err error) {
	p.Addr, err = FreeAddr()
	if err != nil {
		return nil, err
	}
	p.dir, err = os.MkdirTemp("", "phonond-postgres-")
	if err != nil {
		return nil, err
	}
	if os.Geteuid() == 0 {
		err = Run(exec.CommandContext(ctx, "chown", "postgres", p.dir))
	}
	if err == nil {
		err = Run(p.command(program, args...))
	}
	if err == nil {
		err = p.Start(ctx)
	}
	if err != nil {
		p.Close()
		return nil, err
	}
	return p, nil
}

// command prepares a program of the server, which refuses to run as root.
func (p *Postgres) command(program string, args ...string) *exec.Cmd {
	args = append([]string{filepath.Join(p.bin, program)}, args...)
	if os.Geteuid() == 0 {
		args = append([]string{"setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups", "--pdeathsig=keep"}, args...)
	}
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir = p.dir
	return cmd
}

// URL returns the connection string of a database.
func (p *Postgres) URL(database string) string {
	return "postgresql://postgres@" + p.Addr + "/" + database + "?sslmode=disable"
}

// Query runs statements in the database postgres, and returns what they print.
func (p *Postgres) Query(ctx context.Context, statements string) (string, error) {
	cmd := exec.CommandContext(ctx, filepath.Join(p.bin, "psql"),
		"--no-psqlrc", "--quiet", "--tuples-only", "--no-align", "--command", statements, p.URL("postgres"))
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("psql: %w: %s", err, out)
	}
	return strings.TrimSpace(string(out)), nil
}

// Copy dumps a database, and restores it into another one.
func (p *Postgres) Copy(ctx context.Context, from, to string) error {
	if err := Run(p.command("pg_dump", "--format=custom", "--no-sync", "--file="+to+".dump", p.URL(from))); err != nil {
		return err
	}
	return Run(p.command("pg_restore", "--dbname="+p.URL(to), to+".dump"))
}

// ReplaceWith stops both servers, and restarts this one with the data of the other, which gets this one's in exchange.
func (p *Postgres) ReplaceWith(ctx context.Context, other *Postgres) error {
	p.Crash()
	other.Crash()
	p.dir, other.dir = other.dir, p.dir
	return p.Start(ctx)
}

// Start restarts a stopped server, and waits until it accepts connections.
func (p *Postgres) Start(ctx context.Context) error {
	host, port, err := net.SplitHostPort(p.Addr)
	if err != nil {
		return err
	}
	log, err := os.Create(filepath.Join(p.dir, "log"))
	if err != nil {
		return err
	}
	defer log.Close() // the child process has its own copy of the descriptor
	cmd := p.command("postgres", "-D", "data", "-h", host, "-p", port, "-k", "", "-F", "-N", "300", "-B", "16MB", "--autovacuum=off")
	cmd.Args = append(cmd.Args, p.flags...)
	cmd.Stderr = log
	p.Process, err = StartProcess(cmd)
	if err != nil {
		return err
	}
	var exited error
	err = Until(ctx, func() error {
		text, err := os.ReadFile(log.Name())
		select {
		case <-p.Done():
			exited = fmt.Errorf("PostgreSQL has exited:\n%s", text)
			return nil
		default:
		}
		if err == nil && !strings.Contains(string(text), "ready to accept") {
			err = fmt.Errorf("PostgreSQL is not ready:\n%s", text)
		}
		return err
	})
	return errors.Join(exited, err)
}

// Crash stops the server without a checkpoint, which breaks all connections.
func (p *Postgres) Crash() {
	if p.Process != nil && p.Signal(syscall.SIGQUIT) == nil {
		<-p.Done()
	}
}

// Close stops the server, and deletes its data.
func (p *Postgres) Close() {
	p.Crash()
	os.RemoveAll(p.dir)
}
