package main

import (
	"io"
	"os"
	"slices"
	"unicode"

	"golang.org/x/term"
	"golang.org/x/text/width"
)

// minColumnWidth is the narrowest that a column is truncated to. Anything less would make names
// indistinguishable.
const minColumnWidth = 8

// truncateLast lists the columns to truncate last: users copy them into other commands, or would misread a
// partial time.
var truncateLast = []string{"TOKEN", "SESSION", "NODE", "GROUP", "REGION", "HELD", "EXPIRES", "TIME", "OPEN", "TTL"}

// columnsOf returns the terminal width of w, or 0 if w is not a terminal.
func columnsOf(w io.Writer) int {
	f, ok := w.(*os.File)
	if !ok {
		return 0
	}
	columns, _, err := term.GetSize(int(f.Fd()))
	if err != nil {
		return 0
	}
	return columns
}

// fit narrows a table to the available width by dropping empty columns and then truncating the widest ones. If
// that is not enough, it returns the table unchanged. The first row is the header.
func fit(rows [][]string, available int) [][]string {
	if available == 0 || len(rows) == 1 || tableWidth(widthsOf(rows)) <= available {
		return rows
	}
	fitted := withoutEmpty(rows)
	header, widths := fitted[0], widthsOf(fitted)
	for tableWidth(widths) > available {
		widest := -1
		for _, last := range []bool{false, true} {
			for i, w := range widths {
				if slices.Contains(truncateLast, header[i]) == last && w > max(minColumnWidth, widthOf(header[i])) && (widest < 0 || w > widths[widest]) {
					widest = i
				}
			}
			if widest >= 0 {
				break
			}
		}
		if widest < 0 {
			return rows
		}
		widths[widest]--
	}
	for _, row := range fitted {
		for i := range row {
			if len(row) > 1 {
				row[i] = shorten(row[i], widths[i])
			}
		}
	}
	return fitted
}

// withoutEmpty returns a copy of a table without its empty columns.
func withoutEmpty(rows [][]string) [][]string {
	full := make([]bool, len(rows[0]))
	for _, row := range rows[1:] {
		for i, cell := range row {
			full[i] = full[i] || cell != "-"
		}
	}
	copied := make([][]string, len(rows))
	for r, row := range rows {
		for i, cell := range row {
			if full[i] {
				copied[r] = append(copied[r], cell)
			}
		}
	}
	return copied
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
				widths[i] = max(widths[i], widthOf(cell))
			}
		}
	}
	return widths
}

func tableWidth(widths []int) int {
	sum := gap * (len(widths) - 1)
	for _, w := range widths {
		sum += w
	}
	return sum
}

// shorten elides the middle of s, because names often differ only at their ends.
func shorten(s string, most int) string {
	if widthOf(s) <= most {
		return s
	}
	runes := []rune(s)
	head, tail, available := 0, len(runes), most-1
	for left := available / 2; runeWidth(runes[head]) <= left; head++ {
		left -= runeWidth(runes[head])
	}
	available -= widthOf(string(runes[:head]))
	for runeWidth(runes[tail-1]) <= available {
		tail--
		available -= runeWidth(runes[tail])
	}
	for runeWidth(runes[tail]) == 0 { // skip a combining mark whose base letter was elided
		tail++
	}
	return string(runes[:head]) + "…" + string(runes[tail:])
}

// widthOf returns the display width of s in terminal columns.
func widthOf(s string) (sum int) {
	for _, r := range s {
		sum += runeWidth(r)
	}
	return sum
}

func runeWidth(r rune) int {
	if r < 0x300 { // fast path: the Unicode tables are slow
		return 1
	}
	switch kind := width.LookupRune(r).Kind(); {
	case unicode.In(r, unicode.Mn, unicode.Me, unicode.Cf):
		return 0
	case kind == width.EastAsianWide, kind == width.EastAsianFullwidth:
		return 2
	}
	return 1
}
