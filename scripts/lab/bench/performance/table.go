//go:build unix

package performance

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

var (
	tablePattern  = regexp.MustCompile(`(?m)^(\|.*\|)\n\|[-:|]+\n((?:\|.*\n)*)`)
	numberPattern = regexp.MustCompile(`\b\d+(\.\d+)?`)
)

// table is a Markdown table. The first cell of a row is its label.
type table struct {
	text   string
	header []string
	rows   [][]string
}

func parseTables(text string) (tables []table) {
	for _, match := range tablePattern.FindAllStringSubmatch(text, -1) {
		t := table{text: match[0], header: parseRow(match[1])}
		for line := range strings.Lines(match[2]) {
			row := make([]string, len(t.header)) // as in Markdown, the header determines the number of cells
			copy(row, parseRow(line))
			t.rows = append(t.rows, row)
		}
		tables = append(tables, t)
	}
	return tables
}

func parseRow(line string) (cells []string) {
	for cell := range strings.SplitSeq(strings.Trim(line, "|\n"), "|") {
		cells = append(cells, strings.TrimSpace(cell))
	}
	return cells
}

// String formats the table, with its figures aligned to the right.
func (t table) String() string {
	line := func(cells []string) string { return "| " + strings.Join(cells, " | ") + " |\n" }
	text := line(t.header) + "|---" + strings.Repeat("|--:", len(t.header)-1) + "|\n"
	for _, row := range t.rows {
		text += line(row)
	}
	return strings.ReplaceAll(text, "|  ", "| ")
}

// findColumns returns the first of the tables that has these columns in this order, without its other columns.
func findColumns(tables []table, header []string) (table, bool) {
	for _, t := range tables {
		found := table{rows: make([][]string, len(t.rows))}
		for column, label := range t.header {
			if next := len(found.header); next == len(header) || !sameLabel(label, header[next]) {
				continue
			}
			found.header = append(found.header, label)
			for i, row := range t.rows {
				found.rows[i] = append(found.rows[i], row[column])
			}
		}
		if len(found.header) == len(header) {
			return found, true
		}
	}
	return table{}, false
}

// sameLabel ignores numbers, because some labels include a measurement.
func sameLabel(a, b string) bool {
	return numberPattern.ReplaceAllString(a, "0") == numberPattern.ReplaceAllString(b, "0")
}

// checkReplaces returns an error if t lacks a row or a figure of old, which must have the same columns.
func (t table) checkReplaces(old table) error {
	rest := t.rows
	for _, row := range old.rows {
		i := slices.IndexFunc(rest, func(r []string) bool { return sameLabel(r[0], row[0]) })
		if i < 0 {
			return fmt.Errorf("the output has no row %q; if that is intended, delete it from the page", row[0])
		}
		for column, cell := range rest[i] {
			if numberPattern.MatchString(row[column]) && !numberPattern.MatchString(cell) {
				return fmt.Errorf("the output has no figure in row %q, column %q", row[0], t.header[column])
			}
		}
		rest = rest[i+1:]
	}
	return nil
}

// cell returns the text of a cell, or "" if there is no such cell.
func (t table) cell(row, column string) string {
	r := slices.IndexFunc(t.rows, func(cells []string) bool { return cells[0] == row })
	c := slices.Index(t.header, column)
	if r < 0 || c < 0 {
		return ""
	}
	return t.rows[r][c]
}

// figure returns the nth number in a cell, counted from 0.
func (t table) figure(row, column string, n int) (float64, error) {
	numbers := numberPattern.FindAllString(t.cell(row, column), -1)
	if n >= len(numbers) {
		return 0, fmt.Errorf("table %q has no figure in row %q, column %q", t.header[0], row, column)
	}
	return strconv.ParseFloat(numbers[n], 64)
}
