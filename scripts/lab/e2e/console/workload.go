//go:build unix

package console

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"phonond/scripts/harness/proctest"
)

// hostile is a client-supplied name that runs a script, or reverses its line, if the console fails to escape it.
const hostile = `<img src=x onerror="window.hostile=1"><script>window.hostile=1</script>` + "\u202e"

// startWorkload creates what the pages show, and runs clients until stop is called. With problems, that includes
// a deadlock, a dead letter, an unclaimed completion and hostile names.
func startWorkload(ctx context.Context, nodes []*proctest.Node, problems bool) (stop func(), err error) {
	ctx, cancel := context.WithCancel(ctx)
	var clients sync.WaitGroup
	stop = func() {
		cancel()
		clients.Wait()
	}
	connect := func(i int, use func(*proctest.Conn) error) {
		if err != nil {
			return
		}
		var conn *proctest.Conn
		if conn, err = nodes[i%3].Dial(); err == nil {
			clients.Go(func() {
				<-ctx.Done()
				conn.Close()
			})
			err = use(conn)
		}
	}
	connect(0, func(conn *proctest.Conn) error {
		if _, err := conn.MustPipe(initialState()); err != nil || !problems {
			return err
		}
		return addProblems(conn)
	})
	waits := []string{
		"job:0 waiter-0 3600000", "job:1 waiter-1 3600000", "job:1 waiter-2 3600000", "job:1 worker-3 3600000",
	}
	if problems {
		waits = append(waits, "orders shipping 0 SESSION shipping@east", "stock billing 0 SESSION billing@east") // a deadlock
		waits = append(waits, "nightly-report cron-2 3600000", "imported cron-3 3600000", "app:export app-2 3600000",
			secret+"-lock spy 3600000")
	}
	for i, wait := range waits {
		connect(i, func(conn *proctest.Conn) error {
			return conn.Send(strings.Fields("LOCK.ACQUIRE " + wait + " WAIT 0")...)
		})
	}
	for i := range 3 {
		connect(i, func(conn *proctest.Conn) error {
			clients.Go(func() { work(ctx, conn, i) })
			return nil
		})
	}
	if err != nil {
		stop()
	}
	return stop, err
}

func initialState() [][]string {
	commands := [][]string{{"ACL", "SETUSER", "guest", "on", ">" + guestPassword, "~*", "+get", "+ping"}}
	add := func(format string, args ...any) {
		commands = append(commands, strings.Fields(fmt.Sprintf(format, args...)))
	}
	for i := range 7 {
		add("SESSION.OPEN 3600000 ID worker-%d NAME worker-%d", i, i)
		add("REF.ACQUIRE totals worker-%d SESSION worker-%d@east", i, i)
	}
	for i := range 24 {
		add("LOCK.ACQUIRE job:%d worker-%d 0 SESSION worker-%d@east", i, i%7, i%7)
	}
	for i := range 120 {
		add("SEM.ACQUIRE uploads uploader-%d 3600000 LIMIT 200", i)
	}
	for key, name := range map[string]string{"orders": "billing", "stock": "shipping"} {
		add("SESSION.OPEN 3600000 ID %s NAME %s", name, name)
		add("LOCK.ACQUIRE %s %s 0 SESSION %s@east", key, name, name)
	}
	add("SELECT 1")
	add("SET phonon_User.12345.lock 5f1d7c2e-93ab NX PX 3600000")
	for i, page := range []string{"home", "quiz", "news", "video"} {
		for worker := range 5 - i {
			add("REF.ACQUIRE Views.%s worker-%d SESSION worker-%d@east", page, worker, worker)
		}
	}
	return commands
}

// addProblems creates hostile names, and locks that are hard to find, in database 0. In database 1, it creates an
// unclaimed completion, and a dead letter with hostile text in its type, error and payload.
func addProblems(conn *proctest.Conn) error {
	const resource, process, session = "Orders.17", "worker-6", "worker-6@east"
	locks := [][]string{
		{"SELECT", "0"}, {"SET", "nightly-report", "cron-1", "NX", "PX", "3600000"}, {"SET", "imported", "private value"},
	}
	names := []string{"report[2027-01]", `app\Jobs\SendMail`, "app:export", "twice", secret + "-lock", "tenant"}
	for i := range 60 { // more than a page of names contain the last one
		names = append(names, fmt.Sprint(i, "-tenant"))
	}
	for _, name := range names {
		locks = append(locks, []string{"LOCK.ACQUIRE", name, "scheduler", "3600000"})
	}
	if _, err := conn.MustPipe(locks); err != nil {
		return err
	}
	replies, err := conn.MustPipe([][]string{
		{"SET", hostile + ".lock", hostile, "PX", "3600000"}, {"REF.ACQUIRE", "totals", hostile},
		{"SELECT", "1"}, {"SET", "Views.archive", "7"},
		{"REF.ACQUIRE", "Views.archive", process, "SESSION", session}, {"REF.RELEASE", "Views.archive", process, "DEFER"},
		{"REF.ACQUIRE", resource, process, "SESSION", session},
		{"REF.MERGE", resource, process, "", "\x80\x02" + hostile, "TYPE", hostile, "MAXAGE", "3600000", "NOCLAIM"},
		{"REF.CLAIM", resource, process, "SESSION", session},
	})
	if err != nil {
		return err
	}
	token := replies[len(replies)-1].Elems[2].Int
	_, err = conn.Must("REF.FAIL", resource, fmt.Sprint(token), "invalid input syntax for type bigint: "+hostile, "MAXATTEMPTS", "1")
	return err
}

// work sends a load that swells and ebbs, until ctx is done or its node stops.
func work(ctx context.Context, conn *proctest.Conn, n int) {
	began := time.Now()
	for i := 0; proctest.Sleep(ctx, time.Duration(50+30*math.Sin(time.Since(began).Minutes()*3))*time.Millisecond); i++ {
		commands := [][]string{{"INCR", fmt.Sprint("count.", n)}, {"GET", "count.0"}}
		if rand.N(20) == 0 {
			id := fmt.Sprintf("task-%d-%d", n, i)
			commands = append(commands, []string{"SESSION.OPEN", "20000", "ID", id, "NAME", "task"},
				[]string{"LOCK.ACQUIRE", id, "task", "0", "SESSION", id + "@east"})
		}
		if _, err := conn.Pipe(commands); err != nil {
			return
		}
	}
}
