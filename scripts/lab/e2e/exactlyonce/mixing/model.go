//go:build unix

package mixing

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"phonond/client/sqlguard"
)

// An event adds 1 to a key of its own, so a table shows each event that is lost, doubled or in the wrong place.

// newEvents returns the keys of n events. Their lengths vary, so that two files have different byte offsets.
func (r *run) newEvents(n int) (keys []string) {
	for range n {
		keys = append(keys, fmt.Sprintf("%06s", r.newName(""))+"xxx"[:r.random.IntN(4)])
	}
	return keys
}

func (r *run) someEvents() []string { return r.newEvents(2 + r.random.IntN(4)) }

// database is a file of SQLite, and the model of its contents.
type database struct {
	path   string
	tables map[string][]string // the events that each must have
}

// recordsTable is the table that sqlguard protects.
const recordsTable = "records"

func (r *run) newDatabase() *database {
	d := &database{path: filepath.Join(r.dir, r.newName("database")), tables: map[string][]string{}}
	r.databases = append(r.databases, d)
	r.sql(d, "PRAGMA journal_mode = WAL; "+sqlguard.Schema)
	r.createTable(d, recordsTable)
	return d
}

func (r *run) createTable(d *database, name string) {
	r.sql(d, "CREATE TABLE "+name+" (key TEXT PRIMARY KEY, n INTEGER)")
	d.tables[name] = nil
}

func (r *run) copyDatabase(d *database) *database {
	c := &database{path: filepath.Join(r.dir, r.newName("copy")), tables: map[string][]string{}}
	for name, keys := range d.tables {
		c.tables[name] = slices.Clone(keys)
	}
	r.databases = append(r.databases, c)
	r.sql(d, fmt.Sprintf(".backup %q", c.path))
	return c
}

// sql uses SQLite's shell, so that the lab needs no C compiler. It returns the rows, with spaces between their columns.
func (r *run) sql(d *database, statements string) []string {
	options := []string{"-init", os.DevNull, "-batch", "-bail", "-separator", " ", "-cmd", ".timeout 30000"}
	out, err := exec.CommandContext(r.ctx, "sqlite3", append(options, d.path, statements)...).CombinedOutput()
	if err != nil {
		r.must(fmt.Errorf("%s: %w: %s", statements, err, out))
	}
	return strings.FieldsFunc(string(out), func(c rune) bool { return c == '\n' })
}

// differences compares a database with its model.
func (r *run) differences(d *database) (wrong []string) {
	var queries []string
	want := map[string]bool{}
	for name, keys := range d.tables {
		queries = append(queries, fmt.Sprintf("SELECT '%s', key, n FROM %[1]s", name))
		counts := map[string]int{} // the lines of a header are events of each file that has it
		for _, key := range keys {
			counts[key]++
		}
		for key, n := range counts {
			want[fmt.Sprint(name, " ", key, " ", n)] = true
		}
	}
	for _, row := range r.sql(d, strings.Join(queries, " UNION ALL ")) {
		if !want[row] {
			wrong = append(wrong, "has "+row)
		}
		delete(want, row)
	}
	for _, row := range slices.Sorted(maps.Keys(want)) {
		wrong = append(wrong, "lacks "+row)
	}
	return wrong
}

func (r *run) checkTables() {
	for _, d := range r.databases {
		if wrong := r.differences(d); len(wrong) > 0 {
			r.violation("%s differs in %d rows: it %s", filepath.Base(d.path), len(wrong),
				strings.Join(wrong[:min(len(wrong), 5)], ", "))
		}
	}
}

// file is a source whose reader gives the positions itself.
type file struct {
	source  string
	offsets bool // a position is the offset of a line's end, and not its number
	lines   []string
	gone    int // how many of the first lines can no longer be read
}

// fileLines is the length of a new file, which is well beyond the first events that the cluster samples.
const fileLines = 30

func (f *file) position(line int) int {
	if f.offsets {
		return len(strings.Join(f.lines[:line+1], "\n")) + 1
	}
	return line + 1
}

// after returns the first line after a position.
func (f *file) after(position int) int {
	line := f.gone
	for line < len(f.lines) && f.position(line) <= position {
		line++
	}
	return line
}

// readFrom returns the worker's command that reads the file from a line on.
func (f *file) readFrom(line int) []string {
	command := []string{"read", f.source}
	for ; line < len(f.lines); line++ {
		command = append(command, strconv.Itoa(f.position(line)), f.lines[line])
	}
	return command
}
