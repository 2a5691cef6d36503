//go:build unix

package examples

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"phonond/client"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/harness/testtool"
)

// startPgBouncer returns the address of a pooler in transaction mode, whose clients all share one connection to each
// database. It does not track prepared statements.
func startPgBouncer(t *testing.T) string {
	const program = "/usr/sbin/pgbouncer"
	testtool.Need(t, program)
	addr, err := proctest.FreeAddr()
	check(t, err)
	host, port, _ := net.SplitHostPort(addr)
	serverHost, serverPort, _ := net.SplitHostPort(postgres.Addr)
	config := fmt.Sprintf("[databases]\n* = host=%s port=%s user=postgres\n[pgbouncer]\nlisten_addr = %s\nlisten_port = %s\n"+
		"unix_socket_dir =\nauth_type = any\npool_mode = transaction\ndefault_pool_size = 1\n", serverHost, serverPort, host, port)
	if version, _ := exec.Command(program, "--version").Output(); string(version) >= "PgBouncer 1.21" {
		config += "max_prepared_statements = 0\n"
	}
	if os.Geteuid() == 0 { // it refuses to run as root
		config += "user = postgres\n"
	}
	path := filepath.Join(t.TempDir(), "pgbouncer.ini")
	check(t, os.WriteFile(path, []byte(config), 0o644))
	pooler, err := proctest.StartProcess(exec.Command(program, "--quiet", path))
	check(t, err)
	t.Cleanup(func() { pooler.Kill() })
	until(t, func() error {
		conn, err := net.Dial("tcp", addr)
		if err == nil {
			conn.Close()
		}
		return err
	})
	return addr
}

func TestAggregatorWorksBehindPgBouncerInEachModeOfPgxThatDoes(t *testing.T) {
	addr := startPgBouncer(t)
	for _, mode := range []string{"exec", "simple_protocol", "cache_describe", "cache_statement"} {
		direct := newPostgres(t)
		d := *direct
		source := strings.Replace(d.source, postgres.Addr, addr, 1) + "&default_query_exec_mode=" + mode
		d.DB = open(t, "pgx", source, "SELECT 1")
		d.SetMaxIdleConns(0) // each attempt is a new client of the pooler
		if mode == "cache_statement" {
			wantError(t, d.start(t, client.DefaultInterval, d.store).closeAfter("/"), client.ErrPending, "default_query_exec_mode=exec")
			continue
		}
		check(t, d.read(t, 2))
		check(t, d.start(t, client.DefaultInterval, d.store).closeAfter("/", longPage))
		direct.wantViews(t, 3)
		d.wantWaiting(t, 0, 1)

		var timeout string // the next client of the connection must not inherit the guard's settings
		check(t, d.QueryRow("SHOW statement_timeout").Scan(&timeout))
		check(t, equal(timeout, "0"))
	}
}

// In the mode describe_exec, pgx parses and executes in separate round trips, as lib/pq does.
func TestGetRunsNoStatementOfAnotherClientOfPgBouncer(t *testing.T) {
	d := newPostgres(t)
	startTable(t, d, inViews).add("/", count{1}).close()
	source := strings.Replace(d.source, postgres.Addr, startPgBouncer(t), 1) + "&default_query_exec_mode="
	other := open(t, "pgx", source+"exec", "SELECT 1")
	ctx, stop := context.WithCancel(t.Context())
	var interfering sync.WaitGroup
	defer interfering.Wait()
	defer stop()
	interfering.Go(func() {
		for ctx.Err() == nil {
			other.Exec("SELECT $1::int", 1)
		}
	})

	d.DB = open(t, "pgx", source+"describe_exec", "SELECT 1")
	reader := startTable(t, d, inViews, noStore[string, count]).close()
	for range 50 {
		reader.want("/", count{1})
	}
}

// closeAfter adds pages, and closes.
func (w *worker) closeAfter(pages ...string) error {
	w.add(pages...)
	return w.Close(w.t.Context())
}
