package console

import "strings"

// The warnings of PHONON.STATUS, and the lines of a dry run, are plain text. The console chooses links and colours by
// their words.

// warning is what the text of a warning is about.
type warning struct {
	node, group                          string
	degraded, starting, outage           bool
	records, failingRecords, deadLetters bool
	mismatch                             bool
}

func parseWarning(text string) warning {
	kind, rest, _ := strings.Cut(text, " ")
	name, rest, _ := strings.Cut(rest, " ")
	w := warning{
		degraded:       kind == "degraded:",
		starting:       strings.HasPrefix(rest, "is starting"),
		outage:         strings.HasPrefix(rest, "has no leader") || strings.HasPrefix(rest, "cannot be "),
		records:        strings.Contains(text, `"phononctl records"`),
		failingRecords: strings.Contains(text, `"phononctl records --failing"`),
		mismatch:       strings.HasPrefix(text, "a mismatch"),
		deadLetters:    strings.Contains(text, `"phononctl records --state dead"`),
	}
	switch kind {
	case "node":
		w.node = strings.TrimSuffix(name, ":")
	case "group":
		w.group = strings.TrimSuffix(name, ":")
	}
	return w
}

func isRefusal(line string) bool { return strings.HasPrefix(line, "this would be refused") }
