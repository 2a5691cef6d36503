package cli

import (
	"fmt"
	"strings"
)

// Columns is the width of help pages.
const Columns = 80

// Page is a help page of phononctl. scripts/package/manual.sh turns the pages into manual pages, and finds the
// subcommands in the sections whose title ends in "commands".
type Page struct {
	Usage    []string // synopses, each beginning with the program's name
	About    string   // paragraphs, one per line
	Sections []Section
	Examples []Example
	Footer   string
}

// Section is a titled list of commands, flags or other terms. An empty one is omitted.
type Section struct {
	Title string
	Items []Item
}

// Item is a term and its description.
type Item struct{ Term, Text string }

// Example is a shell command, and what it does.
type Example struct{ Comment, Command string }

func (p Page) String() string {
	var b strings.Builder
	label := "Usage:"
	for _, usage := range p.Usage {
		fmt.Fprintf(&b, "%6s %s\n", label, usage)
		label = "or:"
	}

	paragraphs := func(text string) {
		for line := range strings.Lines(text) {
			fmt.Fprintf(&b, "\n%s\n", Hang(strings.TrimSpace(line), 0, Columns))
		}
	}
	paragraphs(p.About)
	for _, s := range p.Sections {
		if len(s.Items) > 0 {
			fmt.Fprintf(&b, "\n%s:\n%s", s.Title, list(s.Items, termWidth(p.Sections...)))
		}
	}

	b.WriteString("\nExamples:\n")
	for i, e := range p.Examples {
		if i > 0 {
			b.WriteByte('\n')
		}
		fmt.Fprintf(&b, "  # %s\n  $ %s\n", e.Comment, e.Command)
	}
	paragraphs(p.Footer)
	return b.String()
}

// maxTermWidth is the width above which a term gets a line of its own, to leave room for the descriptions.
const maxTermWidth = 22

func termWidth(sections ...Section) (widest int) {
	for _, s := range sections {
		for _, item := range s.Items {
			if w := Width(item.Term); w <= maxTermWidth {
				widest = max(widest, w)
			}
		}
	}
	return widest
}

func list(items []Item, termWidth int) string {
	var b strings.Builder
	indent := termWidth + 4
	for _, item := range items {
		if Width(item.Term) > termWidth {
			fmt.Fprintf(&b, "  %s\n", item.Term)
			item.Term = ""
		}
		fmt.Fprintf(&b, "  %-*s  %s\n", termWidth, item.Term, Hang(item.Text, indent, Columns))
	}
	return b.String()
}

// Flag describes a flag. It omits a default that is a zero value.
func Flag(name, argument, usage, byDefault string) Item {
	switch byDefault {
	case "", "0", "0s", "false", "[]":
	default:
		usage += " (default: " + byDefault + ")"
	}
	return Item{Term: strings.TrimSpace(name + " " + argument), Text: usage}
}
