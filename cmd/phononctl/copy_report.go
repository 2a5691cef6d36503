package main

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"phonond/cmd/internal/transfer"
)

// reportRows returns a report as the rows of a table.
func reportRows(r transfer.Report) (rows [][]string) {
	verb := "copied"
	if r.DryRun {
		verb = "would copy"
	}
	took := inMs(r.TookMs).Round(time.Second / 10)
	rows = append(rows, []string{verb, fmt.Sprintf("%s, %s, in %v", plural(r.Copied, "key"), size(r.Bytes), took)})
	for _, l := range r.Libraries {
		if l.Reason == "" {
			rows = append(rows, []string{"functions", "library " + l.Name})
		} else {
			rows = append(rows, []string{"not copied", "library " + l.Name + ": " + l.Reason})
		}
	}

	addCount := func(name string, keys int64) {
		if keys > 0 {
			rows = append(rows, []string{name, plural(keys, "key")})
		}
	}
	addCount("already present", r.Equal)
	addCount("expired or deleted", r.Gone)
	addCount("excluded", r.Excluded)

	add := func(name string, list []transfer.Keys) {
		for _, k := range list {
			text := fmt.Sprintf("%s: %s: %s", plural(k.Keys, "key"), k.Reason, strings.Join(k.Examples, ", "))
			rows = append(rows, []string{name, text})
		}
	}
	add("not copied", r.Skipped)
	add("incomplete", r.Incomplete)
	for _, gap := range r.Gaps {
		rows = append(rows, []string{"incomplete", gap})
	}
	add("differ", r.Differ)

	if r.Extra.Keys > 0 {
		text := plural(r.Extra.Keys, "key") + ": " + strings.Join(r.Extra.Examples(), ", ")
		rows = append(rows, []string{"only in the target", text})
	}

	if r.Compared > 0 && len(r.Differ) == 0 {
		result := ": none differs"
		if r.Extra.Keys > 0 {
			result = " of the source"
		} else if len(r.Incomplete) > 0 {
			result += " otherwise"
		}
		rows = append(rows, []string{"compared", plural(r.Compared, "key") + result})
	}
	return rows
}

// size formats a number of bytes.
func size(n int64) string {
	if n < 1024 {
		return fmt.Sprintf("%d bytes", n)
	}
	f, unit := float64(n)/1024, 0
	for ; f >= 1024 && unit < 3; unit++ {
		f /= 1024
	}
	return fmt.Sprintf("%.1f %ciB", f, "KMGT"[unit])
}

// reportError returns an error if any requested key or function was not copied completely, or differs.
func reportError(r transfer.Report, o transfer.Options) error {
	// left counts the keys that could not be copied. kept counts those whose value in the target was kept because of
	// --skip. The comparison finds that their values differ, but the user has asked for that, so it is no error.
	var left, kept, differ int64
	for _, k := range r.Skipped {
		if o.Existing == transfer.Skip && k.Reason == transfer.ErrExists.Error() {
			kept += k.Keys
			continue
		}
		left += k.Keys
	}
	for _, k := range r.Differ {
		if k.Reason == transfer.ReasonValuesDiffer { // kept keys explain no other difference
			k.Keys = max(k.Keys-kept, 0)
		}
		differ += k.Keys
	}

	refused := slices.ContainsFunc(r.Libraries, func(l transfer.Library) bool {
		return l.Reason != "" && (o.Existing != transfer.Skip || l.Reason != transfer.ErrLibrary.Error())
	})
	switch {
	case refused:
		return partly("some functions cannot be copied: see above")
	case left > 0:
		return partly("%s cannot be copied: see above", plural(left, "key"))
	case differ > 0:
		return partly(
			"%s differ between the two sides: if clients still write, stop them and run the command again with --replace",
			plural(differ, "key"))
	case len(r.Incomplete) > 0:
		return partly("some keys cannot be copied completely: see above")
	}
	return nil
}
