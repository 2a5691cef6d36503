package main

import (
	"cmp"
	"slices"
	"strings"

	"phonond/cluster/shared/cli"
)

// table declares the columns of a table, in the order of its cells. On a narrow terminal, the least important columns
// are dropped, and the cells of elastic ones are shortened. A column that states no importance is never dropped.
type table []column

// column declares how a column is shown on a terminal.
type column struct {
	name       string
	importance importance
	// elastic allows shortening the cells. Keys, ids, addresses and numbers are never elastic: users copy them
	// into other commands, or would misread a part.
	elastic bool
	// readable, if set, rewrites a cell for readers, as one or more lines.
	readable func(cell string) []string
}

// importance is the order in which columns get room on a narrow terminal.
type importance int

const (
	essential importance = iota // never dropped
	high
	medium
	low
)

const (
	// gap is the number of spaces between columns.
	gap = 2
	// An elastic column needs minElasticWidth to tell names apart. It gets more than fairElasticWidth only if no
	// other column can use the room.
	minElasticWidth  = 12
	fairElasticWidth = 20
)

// readable returns the lines of a row on a terminal.
func (t table) readable(cells []string) [][]string {
	rows := [][]string{cells}
	for i, c := range t {
		if c.readable == nil || cells[i] == "-" {
			continue
		}
		for n, line := range c.readable(cells[i]) {
			if n == len(rows) {
				rows = append(rows, make([]string, len(t)))
			}
			rows[n][i] = line
		}
	}
	return rows
}

// fit drops and shortens columns until the table fits into the available width, and appends a note that names
// them. The first row is the header, and full holds the widths that the columns would need.
func (t table) fit(rows [][]string, full []int, available int) (fitted [][]string, widths []int) {
	allotted := t.allot(rows, full, available)
	var dropped, shortened []string
	for i, c := range t {
		switch {
		case allotted[i] == 0 && hasValues(rows, i):
			dropped = append(dropped, c.name)
		case allotted[i] > 0 && allotted[i] < full[i] && c.elastic:
			shortened = append(shortened, c.name)
		}
	}

	for _, row := range rows {
		if len(row) == 1 {
			fitted = append(fitted, row)
			continue
		}
		var cells []string
		for i, cell := range row {
			if allotted[i] > 0 && t[i].elastic {
				cell = cli.Shorten(cell, allotted[i])
			}
			if allotted[i] > 0 {
				cells = append(cells, cell)
			}
		}
		if strings.Join(cells, "") != "" { // else it continues a dropped column
			fitted = append(fitted, cells)
		}
	}

	note := ""
	if dropped != nil {
		note += "Not shown: " + strings.Join(dropped, ", ") + ". "
	}
	if shortened != nil {
		note += "Shortened: " + strings.Join(shortened, ", ") + ". "
	}
	if note != "" {
		fitted = append(fitted, nil, []string{note + "Use -o wide to see all."})
	}
	return fitted, slices.DeleteFunc(allotted, func(w int) bool { return w == 0 })
}

// allot returns the width of each column, or 0 to drop it.
//
// The essential columns get their minimum widths first. Then, in order of importance, each other column is added if it
// fits, and each elastic one grows to fairElasticWidth. Any room that is left goes to the elastic columns.
func (t table) allot(rows [][]string, full []int, available int) []int {
	widths := make([]int, len(t))
	room := func() int { return available - tableWidth(widths) }
	least := func(i int) int {
		if t[i].elastic {
			return min(full[i], max(minElasticWidth, len(t[i].name)))
		}
		return full[i]
	}

	order := make([]int, len(t))
	for i, c := range t {
		order[i] = i
		if c.importance == essential {
			widths[i] = least(i)
		}
	}
	slices.SortStableFunc(order, func(i, j int) int { return cmp.Compare(t[i].importance, t[j].importance) })

	// If even the essential columns do not fit, room is negative. Narrow the widest column to its longest cell that
	// does fit. Longer cells are not cut: [printer.align] continues their rows on the next line.
	for room() < 0 {
		widest := slices.Index(widths, slices.Max(widths))
		narrower := max(len(t[widest].name), 1)
		for _, row := range rows {
			if len(row) > 1 && cli.Width(row[widest]) <= widths[widest]+room() {
				narrower = max(narrower, cli.Width(row[widest]))
			}
		}
		if narrower >= widths[widest] || t[widest].elastic {
			return widths
		}
		widths[widest] = narrower
	}

	grow := func(i, most int) {
		if t[i].elastic && widths[i] > 0 {
			widths[i] = max(widths[i], min(full[i], most, widths[i]+room()))
		}
	}
	for _, i := range order {
		if widths[i] == 0 && least(i)+gap <= room() && hasValues(rows, i) {
			widths[i] = least(i)
		}
		grow(i, fairElasticWidth)
	}
	for _, i := range order {
		grow(i, available)
	}
	return widths
}

// hasValues reports whether a column has a cell that is not empty. In a table without rows, all columns count.
func hasValues(rows [][]string, column int) bool {
	return len(rows) == 1 || slices.ContainsFunc(rows[1:], func(row []string) bool {
		return len(row) > 1 && row[column] != "-" && row[column] != ""
	})
}

// widthsOf returns the column widths, ignoring single-cell rows.
func widthsOf(rows [][]string) []int {
	var widths []int
	for _, row := range rows {
		for i, cell := range row {
			if i == len(widths) {
				widths = append(widths, 0)
			}
			if len(row) > 1 {
				widths[i] = max(widths[i], cli.Width(cell))
			}
		}
	}
	return widths
}

// tableWidth returns the width of a table without its dropped columns.
func tableWidth(widths []int) int {
	sum := -gap
	for _, w := range widths {
		if w > 0 {
			sum += w + gap
		}
	}
	return sum
}
