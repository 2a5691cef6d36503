package main

import (
	"cmp"
	"encoding/json"
	"io"
	"strings"
)

// printer writes results as tables or as JSON.
type printer struct {
	w    io.Writer
	json bool
}

// view writes v as JSON, or as the table that rows returns.
func (p printer) view(v any, header []string, rows func() [][]string) error {
	if p.json {
		enc := json.NewEncoder(p.w)
		enc.SetIndent("", "  ")
		return enc.Encode(v)
	}
	return p.table(header, rows())
}

// message writes v as JSON, or else the given lines.
func (p printer) message(v any, texts ...string) error {
	return p.view(v, nil, func() [][]string { return lines(texts) })
}

// gap is the number of spaces between columns.
const gap = 2

// table writes aligned columns without trailing spaces. An empty cell is printed as a dash, so that scripts can
// split lines into fields. A single-cell row is free text. A table with a header is fitted to the terminal.
func (p printer) table(header []string, rows [][]string) error {
	var all [][]string
	if header != nil {
		all = append(all, header)
	}
	for _, row := range rows {
		cells := make([]string, len(row))
		for i, cell := range row {
			cells[i] = sanitize(cmp.Or(cell, "-"))
		}
		all = append(all, cells)
	}
	if header != nil {
		all = fit(all, columnsOf(p.w))
	}
	widths := widthsOf(all)
	var b strings.Builder
	for _, row := range all {
		for i, cell := range row {
			b.WriteString(cell)
			if i < len(row)-1 {
				b.WriteString(strings.Repeat(" ", widths[i]-widthOf(cell)+gap))
			}
		}
		b.WriteByte('\n')
	}
	_, err := io.WriteString(p.w, b.String())
	return err
}

// sanitize replaces control characters, so that untrusted text cannot move the cursor or break the alignment.
func sanitize(s string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || r >= 0x7f && r < 0xa0 {
			return '?'
		}
		return r
	}, s)
}
