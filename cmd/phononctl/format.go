package main

import (
	"fmt"
	"strings"
	"time"
)

// noted appends a note to text if yes is set. A note of one word adds no space, so that a row keeps its columns for awk.
func noted(text, note string, yes bool) string {
	switch {
	case !yes:
		return text
	case strings.Contains(note, " "):
		return text + " (" + note + ")"
	}
	return text + "," + note
}

// mark appends an asterisk to name if yes is set. Tables use it for the responding node and for leaders.
func mark(name string, yes bool) string {
	if yes {
		return name + "*"
	}
	return name
}

// plural formats a count with its noun: "1 node", "2 nodes".
func plural[N int | int64](n N, thing string) string {
	if n != 1 {
		thing += "s"
	}
	return fmt.Sprintf("%d %s", n, thing)
}

func inMs(ms int64) time.Duration { return time.Duration(ms) * time.Millisecond }

// ago formats a duration in ms. A negative one is unknown and yields "".
func ago(ms int64) string {
	if ms < 0 {
		return ""
	}
	return inMs(ms).String()
}

// until formats the time until a holder's lock expires.
func until(ms int64, session string) string {
	switch {
	case ms >= 0:
		return inMs(ms).String()
	case session != "":
		return "session"
	}
	return "never"
}

func formatTime(ms int64) string { return time.UnixMilli(ms).UTC().Format("2006-01-02 15:04:05 UTC") }

// roundDuration drops the digits of a duration that nobody reads: 9m18.75s becomes 9m19s.
func roundDuration(cell string) []string {
	switch d, err := time.ParseDuration(cell); {
	case err != nil || d < time.Second: // a word such as "never"
	case d < time.Minute:
		cell = d.Round(time.Second / 10).String()
	default:
		cell = d.Round(time.Second).String()
	}
	return []string{cell}
}
