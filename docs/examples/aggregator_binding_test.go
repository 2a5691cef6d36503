//go:build unix

package examples

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"phonond/client"
	"phonond/scripts/harness/proctest"
)

const createBlog = "CREATE TABLE blog (page VARCHAR(64) PRIMARY KEY, n BIGINT)"

func TestSecondClusterWritesNothingUntilItIsAccepted(t *testing.T) {
	t.Parallel()
	second, real, test := startCluster(t), logOf("/real", 30), logOf("/test", 990)
	withStore := newProgram(newSQLite(t))
	withStore.table = ""
	for _, production := range append(newPrograms(t), &withStore) {
		staging := *production
		staging.addr = second
		check(t, production.add(t, real[:20]))
		wantMismatch(t, staging.add(t, test), "another cluster")
		check(t, production.add(t, real[20:]))
		err := staging.add(t, nil)
		production.wantCounted(t, real)

		staging.obey(t, err, "--accept") // as for a cluster that was rebuilt without a backup
		check(t, staging.add(t, nil))
		wantMismatch(t, production.add(t, real), "another cluster")
		production.wantCounted(t, real, test)
	}
}

func TestSecondClusterRefusesPositionAndGetAtOnceUntilItIsAccepted(t *testing.T) {
	t.Parallel()
	ctx, p, lines := t.Context(), newProgram(newSQLite(t)), slices.Repeat([]string{"/"}, 10)
	check(t, p.count(t, lines, 0))
	p.addr = startCluster(t)
	a, began := p.open(t), time.Now()
	_, _, err := a.Get(ctx, "/")
	wantError(t, err, client.ErrMismatch, "another cluster")
	_, err = a.Position(ctx, "log")
	wantError(t, err, client.ErrMismatch, "another cluster")
	if took := time.Since(began); took > client.DefaultTimeout/2 {
		t.Errorf("the refusals took %v", took)
	}

	config := p.config()
	config.Timeout = time.Second
	adder, err := client.NewAggregator(ctx, connectWith(t, config), p.name, options{})
	check(t, err)
	_, err = adder.Position(ctx, "log")
	wantError(t, err, client.ErrMismatch, "another cluster")

	check(t, p.connect(t).Redis().Do(ctx, "AGG.RESOLVE", p.name, "ACCEPT").Err())
	at, err := a.Position(ctx, "log")
	check(t, errors.Join(err, equal(at, client.Offset(9))))
	total, _, err := a.Get(ctx, "/")
	check(t, errors.Join(err, equal(total, count{10}), a.Close(ctx)))
}

func TestGetHasTheGuardCheckedAlthoughNoRowsAreDue(t *testing.T) {
	t.Parallel()
	ctx, p := t.Context(), newProgram(newSQLite(t))
	check(t, p.add(t, []string{"/"}))
	p.addr = startCluster(t)
	adder, err := client.NewAggregator(ctx, p.connect(t), p.name, options{})
	check(t, err)
	check(t, errors.Join(adder.Add(ctx, "/", count{1000}), adder.Close(ctx)))
	_, _, err = p.open(t).Get(ctx, "/")
	wantError(t, err, client.ErrMismatch, "another cluster")
}

func TestGetFailsAtOnceAlthoughAnotherWorkerHasTheClaim(t *testing.T) {
	t.Parallel()
	ctx, p := t.Context(), newProgram(newSQLite(t))
	check(t, p.add(t, []string{"/"}))
	p.addr = startCluster(t)
	wantMismatch(t, p.add(t, []string{"/"}), "another cluster")
	c := p.connect(t)
	other, err := c.OpenProcess(ctx, client.ProcessOptions{})
	check(t, err)
	check(t, c.Redis().Do(ctx, "AGG.CLAIM", p.name, "other", "SESSION", other.ID(), "EVERY", 1, "LEAVE",
		"FIELDS", 1, "n").Err())

	began := time.Now()
	_, _, err = p.open(t).Get(ctx, "/")
	wantError(t, err, client.ErrMismatch, "another cluster")
	if took := time.Since(began); took > client.DefaultTimeout/2 {
		t.Errorf("the refusal took %v", took)
	}
}

func TestGetFailsWhileTheOwnWorkerIsRefused(t *testing.T) {
	ctx, p, lines := t.Context(), newProgram(newSQLite(t)), logOf("/", 10)
	check(t, p.count(t, lines, 0))
	o, reports := p.options(), make(chan error, 10)
	o.Every, o.OnError = 50*time.Millisecond, func(err error) { reports <- err }
	a, err := client.NewAggregator(ctx, p.connect(t), p.name+".new", o)
	check(t, err)
	check(t, errors.Join(feed(ctx, a, lines, 0), a.Flush(ctx)))
	wantError(t, <-reports, client.ErrMismatch, "would count twice")
	_, _, err = a.Get(ctx, lines[0])
	wantError(t, err, client.ErrMismatch, "would count twice")
}

func TestGetGoesOnAsSoonAsAGuardThatIsAheadIsAccepted(t *testing.T) {
	ctx, p := t.Context(), newProgram(newSQLite(t))
	a := p.open(t)
	_, err := a.Position(ctx, "log")
	check(t, err)
	p.exec(t, "UPDATE phonond_aggregators SET generation = generation + 1000000000 WHERE db = 0")
	_, _, err = a.Get(ctx, "/")
	wantError(t, err, client.ErrMismatch, "another cluster")
	p.resolve(t, "ACCEPT")
	_, _, err = a.Get(ctx, "/")
	check(t, errors.Join(err, a.Close(ctx)))
}

func TestOldMismatchDoesNotRefuseACorrectedProgram(t *testing.T) {
	t.Parallel()
	wrong, right, lines := newProgram(newSQLite(t)), newProgram(newSQLite(t)), logOf("/", 10)
	check(t, wrong.count(t, lines, 0))
	wrong.addr = startCluster(t)
	wantError(t, wrong.count(t, lines, 0), client.ErrMismatch, "another cluster")
	right.addr, right.name = wrong.addr, wrong.name
	check(t, right.count(t, lines, 0))
	right.wantCounted(t, lines)
}

func TestGuardWithoutABindingGetsOneFromAWorkerWithoutEvents(t *testing.T) {
	t.Parallel()
	p, lines := newProgram(newSQLite(t)), logOf("/", 10)
	check(t, p.add(t, lines))
	p.exec(t, "DELETE FROM phonond_aggregators WHERE db < 0")
	check(t, p.add(t, nil))
	p.addr = startCluster(t)
	wantMismatch(t, p.add(t, lines), "another cluster")
	p.wantCounted(t, lines)
}

func TestGuardWithoutABindingUnderAnotherNumberCountsNoSourceTwice(t *testing.T) {
	inEachDatabase(t, func(t *testing.T, d *database) {
		p, lines := newProgram(d), logOf("/", 30)
		check(t, p.count(t, lines[:20], 0))
		p.exec(t, "DELETE FROM phonond_aggregators WHERE db < 0")
		p.number = 3
		err := p.count(t, lines, 0)
		wantError(t, err, client.ErrMismatch, "log")
		p.wantCounted(t, lines[:20])
		p.obey(t, err, "--replay")
		check(t, p.count(t, lines, 0))
		p.wantCounted(t, lines)
	})
}

func TestSourceThatWasBegunWithoutSamplesIsKnownOnceItIsReadAgain(t *testing.T) {
	ctx := t.Context()
	for _, end := range []int{20, 25} { // without a fingerprint, and with one that starts in the middle
		p, lines := newProgram(newSQLite(t)), logOf("/monday", end)
		check(t, p.add(t, nil))
		check(t, p.connect(t).Redis().Do(ctx, "AGG.ADD", p.name, "SOURCE", "log", "", 19, "FIELDS", 1, "n").Err())
		check(t, errors.Join(p.count(t, lines, 20), p.count(t, lines, 0)))
		wantError(t, p.count(t, logOf("/tuesday", 15), 0), client.ErrMismatch, "records forget")
	}
}

func TestOwnStoreDoesNotGiveTheRowsToATestDatabase(t *testing.T) {
	inEachDatabase(t, func(t *testing.T, d *database) {
		production, test := program{database: *d}, program{database: *newDatabaseOf[d.kind](t)}
		test.name = production.name
		pages := logOf("/", 510)
		check(t, production.add(t, pages[:10]))
		wantMismatch(t, test.add(t, pages[10:]), "guard")
		test.wantCounted(t)
		check(t, production.add(t, nil))
		production.wantCounted(t, pages)

		test.obey(t, test.add(t, pages[:5]), "--accept") // as for a move to a new database
		check(t, test.add(t, nil))
		test.wantCounted(t, pages[:5])
	})
}

func TestWorkerThatNamesAnotherTableIsRefusedUntilThatIsAccepted(t *testing.T) {
	inEachDatabase(t, func(t *testing.T, d *database) {
		blog, views, pages := newProgram(d), newProgram(d), logOf("/", 20)
		blog.table = "blog"
		d.exec(t, "ALTER TABLE views RENAME TO blog")
		check(t, blog.count(t, pages[:10], 0))
		var refusal error
		for _, noStore := range []bool{true, false} {
			o := views.options()
			o.NoStore = noStore
			_, refusal = client.NewAggregator(t.Context(), d.connect(t), d.name, o)
			wantError(t, refusal, client.ErrMismatch, "blog.*views|views.*blog")
		}

		d.exec(t, "ALTER TABLE blog RENAME TO views")
		d.obey(t, refusal, "--accept")
		check(t, views.count(t, pages, 0))
		d.wantCounted(t, pages)
	})
}

func TestWorkerThatIsRefusedAfterItsStartKeepsItsEvents(t *testing.T) {
	ctx, views := t.Context(), newProgram(newSQLite(t))
	blog := views
	blog.table = "blog"
	blog.exec(t, createBlog)
	check(t, blog.add(t, []string{"/post"}))

	var up atomic.Bool
	config := views.config()
	config.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if !up.Load() {
			return nil, errors.New("partitioned")
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	a, err := client.NewAggregator(ctx, connectWith(t, config), views.name, views.options())
	check(t, errors.Join(err, a.Add(ctx, "/home", count{1})))
	up.Store(true)
	wantError(t, a.Flush(ctx), client.ErrMismatch, "blog")
	refusal := a.Close(ctx)
	views.wantWaiting(t, 0, 0)

	views.obey(t, refusal, "--accept")
	check(t, a.Close(ctx))
	views.wantCounted(t, []string{"/home"})
	check(t, equal(views.text(t, "SELECT group_concat(page) FROM blog"), "/post"))
}

func TestWorkersWithAndWithoutAGuardDoNotShareAnAggregator(t *testing.T) {
	ctx, p := t.Context(), newProgram(newSQLite(t))
	o := p.options()
	unguarded, err := client.NewAggregator(ctx, p.connect(t), p.name, options{
		Every: o.Every, TTL: o.TTL, OnError: o.OnError,
		StoreOnce: func(_ context.Context, _ string, rows []row) error {
			t.Errorf("StoreOnce got %v", rows)
			return nil
		},
	})
	check(t, err)
	_, refusal := client.NewAggregator(ctx, p.connect(t), p.name, o)
	p.obey(t, refusal, "--accept")

	check(t, unguarded.Add(ctx, "/home", count{1}))
	wantError(t, unguarded.Close(ctx), client.ErrMismatch, "views")
	check(t, p.add(t, nil))
	p.wantCounted(t, []string{"/home"})
}

func TestTableMayBeNamedWithOrWithoutItsSchema(t *testing.T) {
	inEachDatabase(t, func(t *testing.T, d *database) {
		p, pages := newProgram(d), logOf("/", 30)
		schema := d.text(t, d.pick("SELECT current_schema()", "SELECT 'main'", "SELECT DATABASE()"))
		for i, table := range []string{schema + ".views", "views", schema + ".views"} {
			p.table = table
			check(t, p.count(t, pages[:10*(i+1)], 0))
		}
		d.wantCounted(t, pages)
	})
}

func TestTableOfTheSameNameInAnotherSchemaIsRefused(t *testing.T) {
	p, pages := newProgram(newPostgres(t)), logOf("/", 20)
	check(t, p.add(t, pages[:10]))
	tenant := p
	tenant.DB = open(t, "pgx", p.source+"&search_path=tenant,public", "CREATE SCHEMA tenant; "+schema(t))
	wantError(t, tenant.add(t, nil), client.ErrMismatch, `tenant\.views`) // found by the start check
	wantMismatch(t, tenant.add(t, pages[10:]), `tenant\.views`)
	tenant.wantCounted(t)
	check(t, p.add(t, nil))
	p.wantCounted(t, pages)

	o, reports := tenant.options(), make(chan error, 10)
	o.OnError = func(err error) { reports <- err }
	a, err := client.NewAggregator(t.Context(), p.connect(t), p.name, o)
	check(t, err)
	until(t, func() error { return equal(len(reports), 1) })
	p.obey(t, <-reports, "--accept")
	check(t, a.Close(t.Context()))
}

func TestSecondAggregatorOfASourceAndTableIsRefused(t *testing.T) {
	for name, change := range map[string]func(*program){
		"another name":   func(p *program) { p.name += ".new" },
		"another number": func(p *program) { p.number = 3 },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inEachDatabase(t, func(t *testing.T, d *database) {
				p, lines := newProgram(d), logOf("/", 30)
				check(t, p.count(t, lines[:20], 0))
				change(&p)
				err := p.count(t, lines, 0)
				wantError(t, err, client.ErrMismatch, d.name)
				p.wantCounted(t, lines[:20])
				p.obey(t, err, "--replay")
				check(t, p.count(t, lines, 0))
				p.wantCounted(t, lines)
			})
		})
	}
}

func TestOnlyOneOfTwoAggregatorsStoresASourceAtTheSameMoment(t *testing.T) {
	first, lines := newProgram(newPostgres(t)), slices.Repeat([]string{"/"}, 10)
	second := first
	second.name += ".new"
	check(t, first.add(t, nil))
	holder, err := first.DB.Begin()
	check(t, err)
	defer holder.Rollback()
	_, err = holder.Exec("INSERT INTO views VALUES ('/', 0)")
	check(t, err)

	results := make(chan error, 2)
	for _, p := range []program{first, second} {
		go func() { results <- p.count(t, lines, 0) }()
	}
	until(t, func() error {
		const query = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = current_database()"
		var waiting int
		return errors.Join(first.DB.QueryRow(query).Scan(&waiting), equal(waiting, 2))
	})
	check(t, holder.Commit())
	wantError(t, errors.Join(<-results, <-results), client.ErrMismatch, "would count twice")
	first.wantCounted(t, lines)
}

func TestSecondAggregatorThatIsAcceptedCountsBesideTheFirst(t *testing.T) {
	first, lines := newProgram(newSQLite(t)), logOf("/", 20)
	second := first
	second.name += ".west"
	check(t, first.count(t, lines[:10], 0))
	second.obey(t, second.count(t, lines[:10], 0), "--accept")
	check(t, errors.Join(second.count(t, lines, 0), first.count(t, lines, 0)))
	first.wantCounted(t, lines, lines)
}

func TestAggregatorsMayCountDifferentSourcesOfOneNameIntoOneTable(t *testing.T) {
	first, east, west := newProgram(newSQLite(t)), logOf("/east", 20), logOf("/west", 20)
	second := first
	second.name += ".west"
	check(t, errors.Join(first.count(t, east, 0), second.count(t, west, 0)))
	first.wantCounted(t, east, west)
}

func TestAggregatorsMayCountOneSourceIntoTwoTables(t *testing.T) {
	views, lines := newProgram(newSQLite(t)), logOf("/", 20)
	blog := views
	blog.name, blog.table = views.name+".blog", "blog"
	blog.exec(t, createBlog)
	check(t, errors.Join(views.count(t, lines, 0), blog.count(t, lines, 0)))
	views.wantCounted(t, lines)
	check(t, equal(blog.text(t, "SELECT sum(n) FROM blog"), "20"))
}

func TestRestoredClusterGoesOnButAPracticeRestoreIsRefused(t *testing.T) {
	t.Parallel()
	lost, alive, lines := newPrograms(t), newProgram(newSQLite(t)), logOf("/", 40)
	for _, p := range append(lost, &alive) {
		check(t, p.count(t, lines[:10], 0))
	}
	restore := alive.backUpCluster(t)
	for _, p := range lost {
		check(t, p.count(t, lines[:20], 0))
	}
	practice := alive
	practice.addr = restore()

	for _, p := range lost {
		p.addr = practice.addr
		check(t, p.count(t, lines[:30], 0))
		check(t, p.count(t, lines, 30))
		p.wantCounted(t, lines)
	}
	check(t, alive.count(t, lines[:20], 0))
	wantError(t, practice.add(t, lines), client.ErrMismatch, "another cluster")
	check(t, alive.count(t, lines, 0))
	alive.wantCounted(t, lines)
}

func TestDeferredRowsSurviveARestoreOfTheCluster(t *testing.T) {
	t.Parallel()
	postgres, mariaDB := newProgram(newPostgres(t)), newProgram(newMariaDB(t))
	postgres.exec(t, "DROP TABLE views",
		"CREATE TABLE views (page text PRIMARY KEY, n bigint) PARTITION BY LIST (page)",
		"CREATE TABLE january PARTITION OF views FOR VALUES IN ('january')")
	mariaDB.exec(t, "ALTER TABLE views PARTITION BY LIST COLUMNS (page) (PARTITION january VALUES IN ('january'))")
	programs := []program{postgres, mariaDB}
	lines := slices.Concat(slices.Repeat([]string{"january"}, 10), slices.Repeat([]string{"january", "february"}, 100))
	for _, p := range programs {
		check(t, p.count(t, lines[:10], 0))
	}
	restore := postgres.backUpCluster(t)
	for _, p := range programs {
		check(t, p.count(t, lines, 0))
		check(t, equal(fmt.Sprint(totals(t, p.DB)), "map[january:110]"))
	}

	successor := restore()
	for _, p := range programs {
		p.addr = successor
		p.exec(t, p.pick("CREATE TABLE others PARTITION OF views DEFAULT", "", "ALTER TABLE views REMOVE PARTITIONING"))
		for range 2 { // the second run must not get them again
			check(t, p.count(t, lines, 0))
			p.wantCounted(t, lines)
		}
	}
}

func TestDevelopmentClusterGoesOnWithYesterdaysTable(t *testing.T) {
	t.Parallel()
	programs, lines := newPrograms(t), logOf("/", 20)
	for _, end := range []int{10, 20} {
		dev, err := proctest.StartDev(t.Context(), node.Program, t.TempDir(), "--topology", "east=1")
		check(t, err)
		t.Cleanup(dev.Stop)
		for _, p := range programs {
			p.addr = dev.Addr(0)
			a := p.open(t)
			_, found, err := a.Get(t.Context(), lines[0])
			check(t, errors.Join(err, equal(found, end > 10), a.Close(t.Context())))
			check(t, p.count(t, lines[:end], 0))
			p.wantCounted(t, lines[:end])
		}
		dev.Stop()
	}
}
