//go:build unix

package performance

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
)

var (
	headingPattern = regexp.MustCompile(`^##+ (.+)`)
	notInAnchor    = regexp.MustCompile(`[^a-z0-9 -]`)
	commandPattern = regexp.MustCompile("(?m)^```\n(?:# .*\n)?(.+)\n```$")
	machinePattern = regexp.MustCompile(`(?m)^Test machine: .*`)
)

// page is a Markdown file. Its first section has the title and the introduction.
type page []*section

// section is the text from one heading to the next, of any level.
type section struct{ anchor, text string }

func readPage(path string) (page, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	p := page{{}}
	for line := range strings.Lines(string(text)) {
		if heading := headingPattern.FindStringSubmatch(line); heading != nil {
			words := notInAnchor.ReplaceAllString(strings.ToLower(heading[1]), "")
			p = append(p, &section{anchor: strings.ReplaceAll(words, " ", "-")})
		}
		p[len(p)-1].text += line
	}
	return p, nil
}

func (p page) String() string {
	var b strings.Builder
	for _, s := range p {
		b.WriteString(s.text)
	}
	return b.String()
}

// section returns the section with an anchor, or an empty one.
func (p page) section(anchor string) *section {
	for _, s := range p {
		if s.anchor == anchor {
			return s
		}
	}
	return &section{}
}

func (p page) setMachine(machine string) {
	p[0].text = machinePattern.ReplaceAllLiteralString(p[0].text, "Test machine: "+machine)
}

// table returns the table with the given first cell, or an empty one.
func (p page) table(title string) table {
	for _, t := range parseTables(p.String()) {
		if t.header[0] == title {
			return t
		}
	}
	return table{header: []string{title}}
}

// command returns the command that generates the section's tables, or "".
func (s *section) command() string {
	match := commandPattern.FindStringSubmatch(s.text)
	if match == nil {
		return ""
	}
	return match[1]
}

// update replaces all tables of the section with those in its command's output, or none. Each section records
// phonond's version, because sections can be measured separately.
func (s *section) update(output, version string) error {
	if parseTables(s.text) == nil {
		return errors.New("the section has no table to replace")
	}
	printed := parseTables(output)
	text := s.text
	for _, old := range parseTables(s.text) {
		measured, ok := findColumns(printed, old.header)
		if !ok {
			return fmt.Errorf("the output has no table with the columns %q", old.header)
		}
		if err := measured.checkReplaces(old); err != nil {
			return fmt.Errorf("table %q: %w", old.header[0], err)
		}
		text = strings.Replace(text, old.text, measured.String(), 1)
	}
	block := fmt.Sprintf("```\n# measured with phonond %s\n%s\n```", version, s.command())
	s.text = commandPattern.ReplaceAllLiteralString(text, block)
	return nil
}
