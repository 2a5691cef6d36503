//go:build unix

package examples

import (
	"fmt"
	"math"
	"regexp"
	"strings"
	"testing"
	"time"

	"phonond/client"
)

func TestRowsWaitUntilTheTableFits(t *testing.T) {
	const all, noKey = "postgres sqlite mariadb", "no unique key on exactly \\(.k.\\).*CREATE UNIQUE INDEX"
	cases := []struct{ kinds, definition, reason string }{
		{all, "", "does not exist; run: CREATE TABLE"},
		{all, "(k varchar(9) PRIMARY KEY)", "no column n; run: ALTER TABLE"},
		{all, "(k varchar(9), n bigint)", noKey},
		{all, "(k varchar(9), n bigint, PRIMARY KEY (k, n))", noKey},
		{"postgres sqlite", "(k text, n bigint); CREATE UNIQUE INDEX i ON totals (k) WHERE n > 0", noKey},
		{"postgres sqlite", "(k text, n bigint); CREATE UNIQUE INDEX i ON totals (k, lower(k))", noKey},
		{"postgres", "(k text PRIMARY KEY DEFERRABLE, n bigint)", noKey},
		{"mariadb", "(k varchar(9), n bigint, UNIQUE (k(3)))", noKey},
		{all, "(k varchar(9) PRIMARY KEY, n text)", "column n of type (?i:text), which cannot hold an integer.*CREATE TABLE"},
		{"postgres mariadb", "(k varchar(9) PRIMARY KEY, n float4)", "column n of type (real|float)"},
		{all, "(k varchar(9) PRIMARY KEY, n bigint, owner int NOT NULL)", "column owner, which is NOT NULL"},
		{"mariadb", "", "COLLATE utf8mb4_nopad_bin"},
		{"postgres", "(k text PRIMARY KEY, n bigint); ALTER TABLE totals SET UNLOGGED", "UNLOGGED.*totals SET LOGGED"},
		{"postgres", "(k text PRIMARY KEY, n bigint) PARTITION BY LIST (k); " +
			"CREATE UNLOGGED TABLE part PARTITION OF totals DEFAULT", "UNLOGGED.*part SET LOGGED"},
		{"mariadb", "(k varchar(9) PRIMARY KEY, n bigint) ENGINE = MyISAM", "MyISAM.*ENGINE = InnoDB"},
	}
	inEachDatabase(t, func(t *testing.T, d *database) {
		added := int64(0)
		for _, tc := range cases {
			if !strings.Contains(tc.kinds, d.kind) {
				continue
			}
			if tc.definition != "" {
				d.exec(t, "CREATE TABLE totals "+tc.definition)
			}
			a := startTable[string, count](t, d).add("/", count{1})
			added++
			_, _, err := a.Get(t.Context(), "/")
			wantError(t, err, client.ErrConfig, tc.reason)
			err = a.Close(t.Context())
			wantError(t, err, client.ErrPending, tc.reason)
			wantError(t, err, client.ErrConfig, "the table totals")
			d.exec(t, "DROP TABLE IF EXISTS totals")
		}

		d.exec(t, "CREATE TABLE totals (id "+d.pick("serial", "INTEGER NOT NULL", "INT AUTO_INCREMENT")+
			" PRIMARY KEY, K varchar(9) UNIQUE, n bigint, owner int NOT NULL DEFAULT 1)")
		startTable[string, count](t, d).close().want("/", count{added})
		d.wantWaiting(t, 0, 0)
	})
}

func TestTemporaryTableIsRefused(t *testing.T) {
	d := newPostgres(t)
	d.SetMaxOpenConns(1)
	d.exec(t, "CREATE TEMPORARY TABLE totals (k text PRIMARY KEY, n bigint)")
	_, _, err := startTable(t, d, noStore[string, count]).close().Get(t.Context(), "/")
	wantError(t, err, client.ErrConfig, "is temporary")
}

func TestIdleWorkerReportsTheStatementThatFits(t *testing.T) {
	type key struct {
		Name string      `aggregate:"name"`
		ID   [16]byte    `aggregate:"id"`
		Day  client.Date `aggregate:"day"`
	}
	type usage struct {
		Seconds float64   `aggregate:"seconds,sum"`
		Seen    time.Time `aggregate:"seen,max"`
	}
	inEachDatabase(t, func(t *testing.T, d *database) {
		reports := make(chan error, 10)
		a := startTable(t, d, func(o *client.AggregatorOptions[key, usage]) {
			o.Key, o.OnError = nil, func(err error) { reports <- err }
		})
		until(t, func() error { return equal(len(reports), 1) })
		d.exec(t, regexp.MustCompile("CREATE TABLE.*").FindString((<-reports).Error()))
		k := key{Name: "a", Day: client.DateOf(noon)}
		a.add(k, usage{0.5, noon}).close().want(k, usage{0.5, noon})
	})
}

// wantUnfit checks that a value waits rather than go into a column of a type.
func wantUnfit[V any](t *testing.T, d *database, column string, values V) {
	t.Helper()
	d.name += "+"
	d.exec(t, "DROP TABLE IF EXISTS totals", "CREATE TABLE totals (k int PRIMARY KEY, v "+column+")")
	err := startTable[int, V](t, d).add(1, values).Close(t.Context())
	wantError(t, err, client.ErrConfig, "column v.* cannot hold|cannot hold decimals in the column v")
	d.wantWaiting(t, 1, 0)
}

func TestValueThatItsColumnWouldRoundWaits(t *testing.T) {
	type (
		float struct {
			V float64 `aggregate:"v,sum"`
		}
		exact struct {
			V client.Decimal `aggregate:"v,sum"`
		}
		instant struct {
			V time.Time `aggregate:"v,max"`
		}
		integer struct {
			V int64 `aggregate:"v,max"`
		}
	)
	inEachDatabase(t, func(t *testing.T, d *database) {
		wantUnfit(t, d, "bigint", float{0.5})
		wantUnfit(t, d, "double precision", exact{decimal("0.1")})
		wantUnfit(t, d, "bigint", exact{decimal("0.1")})
		wantUnfit(t, d, "date", instant{noon})
		wantUnfit(t, d, "double precision", integer{1<<53 + 1})
		if d.kind != "sqlite" {
			wantUnfit(t, d, "decimal(10, 2)", float{0.5})
		}
	})
}

func TestTimeWithoutAZoneIsNotStoredAsAnInstant(t *testing.T) {
	type seen struct {
		At time.Time `aggregate:"at,max"`
	}
	d := newPostgres(t)
	d.exec(t, "CREATE TABLE totals (k text PRIMARY KEY, at timestamptz)")
	a := startTable[string, seen](t, d)
	check(t, connect(t, 0).Redis().Do(t.Context(), "AGG.ADD", d.name, "TYPES", "FIELDS", 1, "at",
		"/", "\x00l2026-12-31T12:00:00.000000").Err())
	wantError(t, a.Close(t.Context()), client.ErrConfig, "column at .* a time without a zone.*such as timestamp$")
	d.wantWaiting(t, 1, 0)
}

func TestKeyOrSumThatWouldBeCutOffIsADeadLetter(t *testing.T) {
	type key struct {
		Name string    `aggregate:"name"`
		At   time.Time `aggregate:"at"`
	}
	inEachTableDatabase(t, func(t *testing.T, d *database) {
		d.exec(t, "CREATE TABLE totals (name varchar(3), at "+d.pick("timestamptz(0)", "TEXT", "DATETIME")+
			", n "+d.pick("bigint", "INTEGER", "INT")+", PRIMARY KEY (name, at))")
		var reported []string
		start := func() tabled[key, count] {
			return startTable(t, d, func(o *client.AggregatorOptions[key, count]) {
				o.Key, o.OnError = nil, func(err error) { reported = append(reported, err.Error()) }
			})
		}
		full, good, most := key{"max", noon}, key{"ééé", noon}, count{math.MaxInt64}
		if d.kind == "mariadb" {
			most.N = math.MaxInt32
		}
		start().add(full, most).close()
		start().add(full, count{1}).add(good, count{1}).close().want(good, count{1})
		if reader := start().close(); d.kind == "mariadb" { // the total exceeds only the column
			reader.want(full, count{most.N + 1})
		} else {
			_, _, err := reader.Get(t.Context(), full)
			wantError(t, err, client.ErrRecord, "overflows.*phononctl records")
		}
		d.wantWaiting(t, 0, 1)
		if d.kind == "sqlite" { // its columns have no length
			check(t, equal(strings.Contains(fmt.Sprint(reported), `64 bits in "n"`), true))
			return
		}

		total := count{2}
		if d.kind == "mariadb" { // its collation ignores trailing spaces, so that dead letter counts for the key
			total.N++
		}
		start().add(key{"ééé ", noon}, count{1}).add(key{"ééé", noon.Add(time.Millisecond)}, count{1}).
			add(good, count{1}).close().want(good, total)
		d.wantWaiting(t, 0, 3)
	})
}

func TestKeysThatAreEqualForTheDatabaseAreMerged(t *testing.T) {
	inEachDatabase(t, func(t *testing.T, d *database) {
		d.exec(t, d.pick(
			"CREATE TABLE totals (k char(5) PRIMARY KEY, n bigint)",
			"CREATE TABLE totals (k TEXT, n INTEGER, UNIQUE (k COLLATE RTRIM))",
			"CREATE TABLE totals (k VARCHAR(5) PRIMARY KEY, n BIGINT)"))
		a := startTable[string, count](t, d).add("a", count{1}).add("a ", count{2}).add("b", count{4}).close()
		d.wantWaiting(t, 0, 0)
		a.want("a", count{3}).want("a ", count{3})
	})
}

func TestColumnThatIsAlteredWhileAWorkerRunsIsNoticed(t *testing.T) {
	d := newPostgres(t)
	d.exec(t, "CREATE TABLE totals (k int PRIMARY KEY, total numeric, low numeric, high numeric, latest numeric)")
	a := startTable(t, d, func(o *client.AggregatorOptions[int, costs]) { o.Every = time.Millisecond })
	a.add(1, cost("1")).want(1, cost("1"))
	until(t, func() error { return equal(d.text(t, "SELECT count(*) FROM totals"), "1") })

	d.exec(t, "ALTER TABLE totals DROP COLUMN low")
	_, _, err := a.Get(t.Context(), 1)
	wantError(t, err, client.ErrConfig, "no column low")
	d.exec(t, "ALTER TABLE totals ADD COLUMN low numeric(9, 0)")
	wantError(t, a.add(1, cost("0.5")).Close(t.Context()), client.ErrConfig, "column low")
}
