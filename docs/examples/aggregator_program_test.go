//go:build unix

package examples

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"phonond/client"
	"phonond/scripts/harness/proctest"
)

// This file has a user's program, and an operator's tools, for the tests that mix up clusters, tables and sources.

type options = client.AggregatorOptions[string, count]

// program counts pages in a database. A test copies it, and changes what a user might.
type program struct {
	database
	table string // if empty, the program has a Store of its own
}

func newProgram(d *database) program { return program{database: *d, table: "views"} }

func (p program) options() options {
	o := options{DB: p.DB, Every: time.Hour, TTL: time.Second, OnError: func(error) {}}
	if p.table == "" {
		o.Store = p.store
	} else {
		o.Table, o.Key = p.table, []string{"page"}
	}
	return o
}

func (p program) open(t *testing.T) *client.Aggregator[string, count] {
	t.Helper()
	a, err := client.NewAggregator(t.Context(), p.connect(t), p.name, p.options())
	check(t, err)
	return a
}

// feed adds the lines from the one with the number first on, as the source "log".
func feed(ctx context.Context, a *client.Aggregator[string, count], lines []string, first int) error {
	for i := first; i < len(lines); i++ {
		if err := a.AddFrom(ctx, "log", client.Offset(int64(i)), lines[i], count{1}); err != nil {
			return err
		}
	}
	return nil
}

// count runs the program on a source, without asking for its position.
func (p program) count(t *testing.T, lines []string, first int) error {
	t.Helper()
	a := p.open(t)
	return errors.Join(feed(t.Context(), a, lines, first), a.Close(t.Context()))
}

// add runs the program on events that have no source.
func (p program) add(t *testing.T, pages []string) error {
	t.Helper()
	a := p.open(t)
	for _, page := range pages {
		check(t, a.Add(t.Context(), page, count{1}))
	}
	return a.Close(t.Context())
}

// logOf returns n lines, each with one of a few pages. Those of a shorter log are the first of a longer one.
func logOf(site string, n int) (lines []string) {
	for i := range n {
		lines = append(lines, site+strconv.Itoa(i%7))
	}
	return lines
}

// wantCounted checks that the table views has each line of the logs once.
func (d *database) wantCounted(t *testing.T, logs ...[]string) {
	t.Helper()
	want := map[string]int64{}
	for _, page := range slices.Concat(logs...) {
		want[page]++
	}
	if got := totals(t, d.DB); !maps.Equal(got, want) {
		t.Fatalf("the totals are %v, want %v", got, want)
	}
}

// startCluster starts another cluster, and returns its address.
func startCluster(t *testing.T) string {
	c, err := proctest.Start(t.Context(), proctest.Options{
		Program: node.Program, Dir: t.TempDir(), Regions: []proctest.Region{{Name: "east", Nodes: 1}},
	})
	check(t, err)
	t.Cleanup(func() { c.Close() })
	check(t, c.Nodes()[0].AwaitLatestFeatures(t.Context()))
	return c.Nodes()[0].Addr()
}

var phononctl = sync.OnceValues(func() (string, error) {
	return proctest.BuildPhononctl(context.Background(), filepath.Dir(node.Program))
})

// operate runs a command line of phononctl in a shell, against the cluster of the database's workers.
func (d *database) operate(t *testing.T, line string) {
	t.Helper()
	tool, err := phononctl()
	check(t, err)
	cmd := exec.CommandContext(t.Context(), "sh", "-c", line+" --addr "+cmp.Or(d.addr, node.Addr()))
	cmd.Env = append(os.Environ(), "PATH="+filepath.Dir(tool)+":"+os.Getenv("PATH"))
	check(t, proctest.Run(cmd))
}

const shellWord = `(?:'[^']*'|[\w.-]*\w)`

var advice = regexp.MustCompile(`phononctl records (?:resolve|forget ` + shellWord + `) ` + shellWord + `(?: --db \d+)?`)

// obey runs the command that a mismatch names.
func (d *database) obey(t *testing.T, mismatch error, flags ...string) {
	t.Helper()
	wantError(t, mismatch, client.ErrMismatch, advice.String())
	d.operate(t, advice.FindString(mismatch.Error())+" --yes "+strings.Join(flags, " "))
}

// backUpCluster backs up the workers' cluster. The function that it returns restores that into a new cluster, and
// returns its address.
func (d *database) backUpCluster(t *testing.T) (restore func() string) {
	file := filepath.Join(t.TempDir(), "backup")
	d.operate(t, "phononctl backup '"+file+"'")
	return func() string {
		successor := database{addr: startCluster(t)}
		successor.operate(t, "phononctl restore '"+file+"'")
		return successor.addr
	}
}

// newPrograms returns a program for each kind of database, for tests that start clusters, which these can share.
func newPrograms(t *testing.T) (programs []*program) {
	for _, create := range newDatabaseOf {
		programs = append(programs, new(newProgram(create(t))))
	}
	return programs
}
