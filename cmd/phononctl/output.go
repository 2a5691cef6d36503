package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode"

	"golang.org/x/term"

	"phonond/cluster/shared/cli"
	"phonond/cmd/internal/logqueue"
)

// formats are the values of -o.
var formats = []string{"table", "wide", "json"}

// printer writes results as tables or as JSON. Scripts parse JSON and the tables in a pipe, so only the output
// to a terminal is adapted to readers.
type printer struct {
	w        io.Writer
	json     bool
	terminal bool
	columns  int // the width to fit into; 0 for no limit
}

func newPrinter(w io.Writer, format string) printer {
	p := printer{w: w, json: format == "json", terminal: isTerminal(w)}
	if p.terminal && format != "wide" {
		p.columns, _, _ = term.GetSize(int(fileOf(w).Fd())) // 0 if the size is unknown
	}
	return p
}

// isTerminal reports whether w is a terminal.
func isTerminal(w io.Writer) bool {
	f := fileOf(w)
	return f != nil && term.IsTerminal(int(f.Fd()))
}

// fileOf returns the file that w writes to, or nil.
func fileOf(w io.Writer) *os.File {
	if queue, ok := w.(*logqueue.Queue); ok {
		w = queue.Unwrap()
	}
	f, _ := w.(*os.File)
	return f
}

// view writes v as JSON, or as the table that rows returns.
func (p printer) view(v any, t table, rows func() [][]string) error {
	if p.json {
		text, err := json.MarshalIndent(v, "", "  ")
		if err == nil {
			_, err = fmt.Fprintln(p.w, escapeJSON(text))
		}
		return err
	}
	return p.table(t, rows())
}

// escapeJSON escapes the control characters that encoding/json leaves in strings, and that a terminal would obey.
// The result decodes to the same value.
func escapeJSON(text []byte) string {
	var b strings.Builder
	for _, r := range string(text) {
		if r >= 0x7f && (unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r)) {
			fmt.Fprintf(&b, `\u%04x`, r)
		} else {
			b.WriteRune(r)
		}
	}
	return b.String()
}

// message writes v as JSON, or else the given lines.
func (p printer) message(v any, texts ...string) error {
	return p.view(v, nil, func() [][]string { return lines(texts) })
}

// lines converts texts to single-cell rows.
func lines(texts []string) [][]string {
	return mapSlice(texts, func(text string) []string { return []string{text} })
}

// mapSlice returns the results of f for the elements of list, or nil if there are none.
func mapSlice[T, R any](list []T, f func(T) R) (results []R) {
	for _, each := range list {
		results = append(results, f(each))
	}
	return results
}

// table writes aligned columns without trailing spaces. An empty cell is printed as a dash, so that scripts can
// split lines into fields. A single-cell row is free text. If t is nil, there is no header, and a row is a name
// and its value.
func (p printer) table(t table, rows [][]string) error {
	var all [][]string
	if t != nil {
		all = append(all, mapSlice(t, func(c column) string { return c.name }))
	}
	clean := cli.Sanitize
	if p.terminal {
		clean = func(s string) string { return cli.Sanitize(cli.Escape(s)) }
	}
	for _, row := range rows {
		cells := mapSlice(row, func(cell string) string { return clean(cmp.Or(cell, "-")) })
		if p.terminal && len(cells) == len(t) {
			all = append(all, t.readable(cells)...)
		} else {
			all = append(all, cells)
		}
	}

	widths := widthsOf(all)
	if p.columns > 0 && len(t) > 1 && tableWidth(widths) > p.columns {
		all, widths = t.fit(all, widths, p.columns)
	}
	var b strings.Builder
	for _, row := range all {
		b.WriteString(p.align(row, widths))
		b.WriteByte('\n')
	}
	_, err := io.WriteString(p.w, b.String())
	return err
}

// align formats a row. As in df(1), the row continues on the next line after a cell that is wider than its column.
func (p printer) align(row []string, widths []int) string {
	var b strings.Builder
	at, start := 0, 0 // the cursor's position, and that of the current column
	for i, cell := range row {
		if i > 0 {
			start += widths[i-1] + gap
		}
		if cell == "" {
			continue
		}
		if at > 0 && at+gap > start {
			b.WriteByte('\n')
			at = 0
		}
		switch end := start + cli.Width(cell); {
		case p.columns == 0 || end <= p.columns:
			b.WriteString(strings.Repeat(" ", start-at) + cell)
			at = end
		case start <= p.columns/2:
			b.WriteString(strings.Repeat(" ", start-at) + cli.Hang(cell, start, p.columns))
			at = end
		default: // too little room to wrap in place
			if at > 0 {
				b.WriteByte('\n')
			}
			b.WriteString(strings.Repeat(" ", gap) + cli.Hang(cell, gap, p.columns))
			at = end
		}
	}
	return b.String()
}

// notify writes a message to standard error. It may have several lines, and contain untrusted names.
func (a *app) notify(format string, args ...any) {
	var b strings.Builder
	columns := newPrinter(a.stderr, a.format).columns
	for line := range strings.SplitSeq(withoutPasswords(fmt.Sprintf(format, args...)), "\n") {
		line = cli.Escape(line)
		if columns > 0 {
			line = cli.Hang(line, 0, columns)
		}
		b.WriteString(line + "\n")
	}
	io.WriteString(a.stderr, b.String())
}
