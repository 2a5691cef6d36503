package input

import (
	"fmt"
	"os"
	"strings"
	"unicode"
)

// Variable trims the line ending that a Windows file or a Kubernetes secret leaves in an environment variable.
func Variable(value string) string { return strings.TrimRight(value, "\r\n") }

// Getenv is [os.Getenv] followed by [Variable].
func Getenv(name string) string { return Variable(os.Getenv(name)) }

// Secret is one line of a password or key file.
type Secret struct {
	Line int
	Text string // the line without surrounding spaces
	Raw  string // the line with its surrounding spaces
}

var lineEnds = strings.NewReplacer("\r\n", "\n", "\r", "\n")

// Secrets parses a file with one secret per line. phonond and phononctl both use it, so that they agree. Blank
// lines and lines that start with # are skipped. A file without secrets is an error, lest it disable
// authentication. The warnings flag ambiguous lines. No message contains any part of a line.
func Secrets(path string, data []byte) (secrets []Secret, warnings []string, err error) {
	if err := CheckText(path, data); err != nil {
		return nil, nil, err
	}
	comment := 0
	for i, raw := range strings.Split(lineEnds.Replace(string(Text(data))), "\n") {
		text := strings.TrimSpace(raw)
		if text == "" {
			continue
		}
		if doubt := ambiguity(raw, text); doubt != "" {
			warnings = append(warnings, fmt.Sprintf("%s:%d: %s", path, i+1, doubt))
		}
		if text[0] == '#' {
			comment = i + 1
			continue
		}
		secrets = append(secrets, Secret{Line: i + 1, Text: text, Raw: raw})
	}

	switch {
	case len(secrets) > 0:
		return secrets, warnings, nil
	case comment > 0:
		return nil, nil, fmt.Errorf(
			"%s:%d: the line begins with # and is a comment, so the file has no secret: add one; a password that starts with # must be given in an environment variable",
			path, comment)
	}
	return nil, nil, fmt.Errorf("%s is empty", path)
}

// ambiguity explains how a line is interpreted if its author may have meant something else, and returns ""
// otherwise. text is raw trimmed, and is not empty.
func ambiguity(raw, text string) string {
	first, last := text[0], text[len(text)-1]
	switch {
	case first == '#':
		if rest := strings.TrimLeft(text, "#"); rest == "" || strings.ContainsAny(rest, " \t") {
			return ""
		}
		return "the line begins with #, so it is a comment and not a password: remove it, or add a space after the #"
	case strings.Contains(text, " #"), strings.Contains(text, "\t#"):
		return "the # and the text after it are part of the password: put a comment on a line of its own"
	case len(text) > 1 && first == last && (first == '"' || first == '\''):
		return "the quotes are part of the password"
	case strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }):
		return "an invisible character is part of the password"
	case raw != text:
		return "the spaces around the password are not part of it: remove them"
	}
	return ""
}
