//go:build unix

package examples

import (
	"fmt"
	"maps"
	"math"
	"strings"
	"testing"
	"time"

	"phonond/client"
)

// inEachTableDatabase is like inEachDatabase, and adds MariaDB with a driver that converts times, to a distant zone.
func inEachTableDatabase(t *testing.T, test func(*testing.T, *database)) {
	inEachDatabase(t, test)
	t.Run("mariadb with parseTime", func(t *testing.T) {
		t.Parallel()
		d := newMariaDB(t)
		d.reopen(t, "parseTime=true&loc=Asia%2FTokyo&time_zone=%27%2B09%3A00%27&sql_mode=%27%27")
		test(t, d)
	})
}

// reopen replaces the pool of MariaDB with one that has other parameters.
func (d *database) reopen(t *testing.T, parameters string) {
	d.DB = open(t, "mysql", d.source+"?"+parameters, "SELECT 1")
}

// pick returns the argument for the kind of database.
func (d *database) pick(postgres, sqlite, mariadb string) string {
	return map[string]string{"postgres": postgres, "sqlite": sqlite, "mariadb": mariadb}[d.kind]
}

func (d *database) text(t *testing.T, query string) (text string) {
	t.Helper()
	check(t, d.QueryRow(query).Scan(&text))
	return text
}

// tabled is an aggregator with a table. By default that is totals, and rows are stored only by Close.
type tabled[K comparable, V any] struct {
	*client.Aggregator[K, V]
	t *testing.T
}

func startTable[K comparable, V any](
	t *testing.T, d *database, change ...func(*client.AggregatorOptions[K, V]),
) tabled[K, V] {
	t.Helper()
	o := client.AggregatorOptions[K, V]{
		DB: d.DB, Table: "totals", Key: []string{"k"}, Every: time.Hour, TTL: time.Second, OnError: func(error) {},
	}
	for _, f := range change {
		f(&o)
	}
	a, err := client.NewAggregator(t.Context(), connect(t, 0), d.name, o)
	check(t, err)
	return tabled[K, V]{a, t}
}

func inViews(o *client.AggregatorOptions[string, count]) { o.Table, o.Key = "views", []string{"page"} }

func noStore[K comparable, V any](o *client.AggregatorOptions[K, V]) { o.NoStore = true }

func (a tabled[K, V]) add(key K, values V) tabled[K, V] {
	a.t.Helper()
	check(a.t, a.Add(a.t.Context(), key, values))
	return a
}

func (a tabled[K, V]) close() tabled[K, V] {
	a.t.Helper()
	check(a.t, a.Close(a.t.Context()))
	return a
}

func (a tabled[K, V]) get(key K) V {
	a.t.Helper()
	total, found, err := a.Get(a.t.Context(), key)
	if err != nil || !found {
		a.t.Fatalf("Get(%v) = %v, %v, %v", key, total, found, err)
	}
	return total
}

// want compares a key's total as it is printed.
func (a tabled[K, V]) want(key K, total V) tabled[K, V] {
	a.t.Helper()
	check(a.t, equal(fmt.Sprint(a.get(key)), fmt.Sprint(total)))
	return a
}

func decimal(text string) client.Decimal {
	d, err := client.ParseDecimal(text)
	if err != nil {
		panic(err)
	}
	return d
}

var noon = time.Date(2026, 12, 31, 12, 0, 0, 0, time.UTC)

func TestTableMergesEachTypeAndOperator(t *testing.T) {
	type key struct {
		Customer string      `aggregate:"customer"`
		Plan     int32       `aggregate:"plan"`
		ID       [16]byte    `aggregate:"id"`
		Day      client.Date `aggregate:"day"`
		Hour     time.Time   `aggregate:"hour"`
	}
	type usage struct {
		Calls   int64        `aggregate:"calls,sum"`
		Seconds float64      `aggregate:"seconds,sum"`
		Least   int          `aggregate:"least,min"`
		Seen    time.Time    `aggregate:"seen,max"`
		Since   client.Date  `aggregate:"since,min"`
		Agent   string       `aggregate:"agent,last"`
		Digest  client.Bytes `aggregate:"digest,last"`
		Request [16]byte     `aggregate:"request,last"`
	}
	inEachTableDatabase(t, func(t *testing.T, d *database) {
		d.exec(t, fmt.Sprintf(`CREATE TABLE totals (customer varchar(20), plan int, id uuid, day date, hour %s,
			calls bigint NOT NULL, seconds double precision, least smallint, seen %s, since date, agent text, digest %s,
			request %s, PRIMARY KEY (customer, plan, id, day, hour))`,
			d.pick("timestamptz", "DATETIME", "TIMESTAMP"), d.pick("timestamp", "TIMESTAMP", "DATETIME(6)"),
			d.pick("bytea", "BLOB", "BLOB"), d.pick("uuid", "TEXT", "BINARY(16)")))
		if d.kind == "postgres" {
			d.DB = open(t, "pgx", d.source+"&timezone=Asia/Tokyo", "SELECT 1")
		}
		start := func() tabled[key, usage] {
			return startTable(t, d, func(o *client.AggregatorOptions[key, usage]) { o.Key = nil })
		}
		k := key{"acme", -7, [16]byte{0xab, 15: 1}, client.DateOf(noon), noon}
		later := noon.Add(1500 * time.Microsecond)
		first := usage{1, 0.1, 9, later, client.Date{Year: 2020, Month: 2, Day: 29}, "a", "\x00\xff", [16]byte{1}}
		second := usage{2, 0.2, 10, noon, client.DateOf(noon), `"b\`, "\\\x00", [16]byte{2}}
		both := usage{3, 0.30000000000000004, 9, later, first.Since, second.Agent, second.Digest, second.Request}

		a := start()
		if total, found, err := a.Get(t.Context(), k); found || err != nil || total != (usage{}) {
			t.Fatalf("an unknown key has %v, %v, %v", total, found, err)
		}
		a.add(k, first).want(k, first).close().want(k, first)
		k.Hour = noon.In(time.FixedZone("", 3600))
		start().add(k, second).want(k, both).close().want(k, both)

		row := d.text(t, d.pick(
			"SELECT concat_ws('|', id, day, hour AT TIME ZONE 'UTC', seen) FROM totals",
			"SELECT id || '|' || day || '|' || hour || '|' || seen FROM totals",
			"SELECT concat_ws('|', id, day, unix_timestamp(hour), seen) FROM totals"))
		check(t, equal(row, "ab000000-0000-0000-0000-000000000001|2026-12-31|"+d.pick(
			"2026-12-31 12:00:00|2026-12-31 12:00:00.0015",
			"2026-12-31 12:00:00|2026-12-31 12:00:00.001500",
			fmt.Sprint(noon.Unix(), "|2026-12-31 12:00:00.001500"))))
	})
}

type costs struct {
	Sum  client.Decimal `aggregate:"total,sum"`
	Min  client.Decimal `aggregate:"low,min"`
	Max  client.Decimal `aggregate:"high,max"`
	Last client.Decimal `aggregate:"latest,last"`
}

func cost(text string) costs {
	return costs{decimal(text), decimal(text), decimal(text), decimal(text)}
}

func TestDecimalsAreExactOrRefused(t *testing.T) {
	inEachDatabase(t, func(t *testing.T, d *database) {
		d.exec(t, strings.ReplaceAll("CREATE TABLE totals (k int PRIMARY KEY, total X, low X, high X, latest X)", "X", "DECIMAL(40, 4)"))
		const large = "123456789012345678901234567890.0001"
		a := startTable[int, costs](t, d).add(1, cost(large)).add(1, cost("-0.0003"))
		if d.kind == "sqlite" {
			wantError(t, a.Close(t.Context()), client.ErrConfig, "column total.*SQLite has no exact type")
			d.wantWaiting(t, 1, 0)
			return
		}
		a.close()
		want := costs{decimal("123456789012345678901234567890.0998"), decimal("-0.0003"), decimal(large), decimal("0.1000")}
		startTable[int, costs](t, d).add(1, cost("0.1000")).want(1, want).close().want(1, want)

		// A row with too many digits waits as long as no other shows that the table works.
		startTable(t, d, noStore[int, costs]).add(2, cost("0.00001")).close()
		err := startTable[int, costs](t, d).Close(t.Context())
		wantError(t, err, client.ErrConfig, `column total of type (numeric|decimal)\(40,4\), which cannot hold a decimal`)
		d.wantWaiting(t, 1, 0)
		startTable[int, costs](t, d).add(3, cost("1.000000")).close().want(3, cost("1.0000"))
		d.wantWaiting(t, 0, 1)
	})
}

func TestAddRefusesADecimalThatItsColumnIsKnownNotToHold(t *testing.T) {
	for _, d := range []*database{newPostgres(t), newMariaDB(t)} {
		const create = "CREATE TABLE totals (k int PRIMARY KEY, total X, low X, high X, latest X)"
		d.exec(t, strings.ReplaceAll(create, "X", "DECIMAL(4, 2)"))
		a := startTable[int, costs](t, d).add(1, cost("-99.25")).want(1, cost("-99.25"))
		for _, text := range []string{"0.333", "100"} {
			wantError(t, a.Add(t.Context(), 1, cost(text)), client.ErrRecord, "total, "+text+", has more digits")
		}
		a.add(2, cost("0.500")).close().want(1, cost("-99.25")).want(2, cost("0.50"))
	}
}

func TestSQLiteComparesTimesHoweverTheyAreSpelled(t *testing.T) {
	type span struct {
		Low  time.Time `aggregate:"low,min"`
		High time.Time `aggregate:"high,max"`
	}
	d := newSQLite(t)
	d.exec(t, "CREATE TABLE totals (k int PRIMARY KEY, low TEXT, high TEXT)")
	later := noon.Add(time.Microsecond)
	for k, old := range []string{
		"2026-12-31T12:00:00", "2026-12-31T12:00:00Z", "2026-12-31 12:00:00+00:00", "2026-12-31T17:30:00+05:30",
	} {
		d.exec(t, fmt.Sprintf("INSERT INTO totals VALUES (%d, '%s', '%[2]s')", k, old))
		added := span{later, later}
		if strings.HasSuffix(old, "05:30") { // offsets are compared to the millisecond
			added = span{noon.Add(time.Second), noon.Add(time.Second)}
		}
		startTable[int, span](t, d).add(k, added).close().want(k, span{noon, added.High})
	}
}

func TestAbsentFieldLeavesItsColumnAlone(t *testing.T) {
	type sparse struct {
		N     *int64     `aggregate:"n,sum"`
		Low   *int64     `aggregate:"low,min"`
		Who   *string    `aggregate:"who,last"`
		Seen  *time.Time `aggregate:"seen,max"`
		Level *int64     `aggregate:"level,max"`
	}
	inEachTableDatabase(t, func(t *testing.T, d *database) {
		d.exec(t, "CREATE TABLE totals (k integer PRIMARY KEY, n bigint, low bigint, who text, seen "+
			d.pick("timestamptz", "TEXT", "DATETIME")+" NOT NULL, level int NOT NULL DEFAULT 5)",
			"INSERT INTO totals (k, seen) VALUES (3, '2000-01-01 00:00:00')")
		full := sparse{new(int64(1)), new(int64(2)), new("x"), &noon, new(int64(3))}
		a := startTable[int, sparse](t, d).add(1, full).add(2, sparse{Seen: &noon}).add(3, full)
		if got := a.get(2); *got.N != 0 || got.Low != nil || got.Who != nil {
			t.Fatalf("before it is stored, the row is %+v", got)
		}
		a.close()
		a = startTable[int, sparse](t, d).add(1, sparse{}).add(2, sparse{}).add(3, sparse{N: full.N}).close()
		d.wantWaiting(t, 0, 0)
		for key, want := range map[int]string{1: "1 2 x 3", 2: "0 - - 5", 3: "2 2 x 5"} {
			check(t, equal(a.get(key).Seen.Equal(noon), true))
			var n, low, who, level string
			check(t, d.QueryRow(fmt.Sprint("SELECT n, COALESCE(low, -1), COALESCE(who, '-'), level FROM totals WHERE k = ", key)).
				Scan(&n, &low, &who, &level))
			check(t, equal(fmt.Sprint(n, " ", strings.Replace(low, "-1", "-", 1), " ", who, " ", level), want))
		}
	})
}

func TestRowWithoutASumLeavesItsColumnNull(t *testing.T) {
	type sums struct {
		N       *int64  `aggregate:"n,sum"`
		Seconds float64 `aggregate:"seconds,sum"`
		Calls   int64   `aggregate:"calls,sum"`
	}
	inEachTableDatabase(t, func(t *testing.T, d *database) {
		d.exec(t, "CREATE TABLE totals (k integer PRIMARY KEY, n bigint, seconds double precision, calls bigint)",
			"INSERT INTO totals (k) VALUES (1)")
		a := startTable[int, sums](t, d).add(1, sums{Calls: 2})
		unstored := a.get(1)
		for _, got := range []sums{unstored, a.close().get(1)} {
			check(t, equal(fmt.Sprint(*got.N, got.Seconds, got.Calls), "0 0 2"))
		}
		check(t, equal(d.text(t, "SELECT count(*) FROM totals WHERE n IS NULL AND seconds IS NULL AND calls = 2"), "1"))
	})
}

func TestNamesAndKeysWithQuotesStayText(t *testing.T) {
	type odd struct {
		N int64 "aggregate:\"n\\\"`'?%s$1,sum\""
	}
	inEachDatabase(t, func(t *testing.T, d *database) {
		const name = "\"`'?%s$1"
		mark := d.pick(`"`, `"`, "`")
		quote := func(name string) string { return mark + strings.ReplaceAll(name, mark, mark+mark) + mark }
		d.exec(t, fmt.Sprintf("CREATE TABLE %s (%s varchar(64) PRIMARY KEY, %s bigint)", quote("T"+name), quote("k"+name), quote("n"+name)))
		schema := d.text(t, d.pick("SELECT 'public'", "SELECT 'main'", "SELECT database()"))
		a := startTable(t, d, func(o *client.AggregatorOptions[string, odd]) {
			o.Table, o.Key = schema+".T"+name, []string{"k" + name}
		})
		keys := []string{name, "", "NULL", `\`, `{"a",b}`, "'); DROP TABLE views; --", " é😀"}
		for i, key := range keys {
			a.add(key, odd{int64(i)})
		}
		a.close()
		d.wantWaiting(t, 0, 0)
		for i, key := range keys {
			a.want(key, odd{int64(i)})
		}
	})
}

func TestTableStoresSeveralPages(t *testing.T) {
	inEachDatabase(t, func(t *testing.T, d *database) {
		a, want := startTable(t, d, inViews), map[string]int64{}
		for i := range int64(25_000) {
			a.add(fmt.Sprint(i), count{i})
			want[fmt.Sprint(i)] = i
		}
		a.close()
		check(t, equal(maps.Equal(totals(t, d.DB), want), true))
	})
}

func TestTableStoresTheTypesThatAnotherProgramHasAdded(t *testing.T) {
	type seen struct {
		At *time.Time `aggregate:"at,max"`
	}
	inEachDatabase(t, func(t *testing.T, d *database) {
		d.exec(t, "CREATE TABLE totals (k varchar(36) PRIMARY KEY, at "+d.pick("timestamp", "TEXT", "DATETIME(6)")+")")
		a := startTable[string, seen](t, d)
		const id, naive = "ab000000-0000-0000-0000-000000000001", "\x00l2026-12-31T12:00:00.000000"
		add := func(keys ...string) {
			r := connect(t, 0).Redis()
			for _, key := range keys {
				check(t, r.Do(t.Context(), "AGG.ADD", d.name, "TYPES", "FIELDS", 1, "at", key, naive).Err())
			}
		}
		add("text")
		check(t, equal(*a.get("text").At, noon))
		add("\x00u"+id, "\x00i12", "\x00(1:a1:b")
		a.close()
		d.wantWaiting(t, 0, 1) // the tuple
		check(t, equal(*a.get("12").At, noon))
		check(t, equal(d.text(t, "SELECT k FROM totals WHERE at = '2026-12-31 12:00:00' AND length(k) > 4"), id))
	})
}

func TestUUIDIsWrittenAsItsColumnHoldsIt(t *testing.T) {
	const digits = "ab000000000000000000000000000001"
	for column, want := range map[string]string{
		"CHAR(32)": digits, "CHAR(36)": "ab000000-0000-0000-0000-000000000001", "BINARY(16)": "\xab" + strings.Repeat("\x00", 14) + "\x01",
	} {
		d, id := newMariaDB(t), [16]byte{0xab, 15: 1}
		d.exec(t, "CREATE TABLE totals (k "+column+" PRIMARY KEY, n BIGINT)")
		startTable[[16]byte, count](t, d).add(id, count{1}).close().want(id, count{1})
		check(t, equal(d.text(t, "SELECT k FROM totals"), want))
	}
}

func TestPostgresDomainsAndEnumerationsFit(t *testing.T) {
	type key struct {
		Plan    string `aggregate:"plan"`
		Address string `aggregate:"address"`
		ID      uint64 `aggregate:"id"`
	}
	d := newPostgres(t)
	d.exec(t, "CREATE TYPE plan AS ENUM ('free')", "CREATE DOMAIN amount AS bigint", "CREATE DOMAIN calls AS amount",
		"CREATE TABLE totals (serial serial, plan plan, address inet, id numeric, n calls, UNIQUE (id, address, plan) INCLUDE (n))")
	k := key{"free", "192.0.2.1", math.MaxUint64}
	startTable(t, d, func(o *client.AggregatorOptions[key, count]) { o.Key = nil }).
		add(k, count{1}).add(key{"unknown", k.Address, 1}, count{1}).close().want(k, count{1})
	d.wantWaiting(t, 0, 1)
}

func TestMySQLSessionIsRestored(t *testing.T) {
	d := newMariaDB(t)
	d.reopen(t, "time_zone=%27%2B09%3A00%27&sql_mode=%27%27")
	d.SetMaxOpenConns(1)
	d.exec(t, "CREATE TABLE totals (k TIMESTAMP PRIMARY KEY, n BIGINT)")
	startTable[time.Time, count](t, d).add(noon, count{1}).close().want(noon, count{1})
	check(t, equal(d.text(t, "SELECT concat(@@time_zone, @@sql_mode, ' ', k) FROM totals"), "+09:00 2026-12-31 21:00:00"))
}

func TestProcessWithNoStoreNeverWrites(t *testing.T) {
	d := newPostgres(t)
	a := startTable(t, d, inViews, func(o *client.AggregatorOptions[string, count]) { o.NoStore = true })
	check(t, a.AddFrom(t.Context(), "log", client.Offset(0), "/", count{2}))
	a.want("/", count{2}).close()
	d.wantWaiting(t, 1, 0)
	check(t, equal(d.text(t, "SELECT to_regclass('phonond_aggregators') IS NULL"), "true"))
}
