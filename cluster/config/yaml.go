package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// The file is parsed into a node tree rather than decoded into Config, so that setting names exist only in the
// settings table and every error is reported with its line.

// lineError is an error with its line in the file.
type lineError struct {
	line int
	err  error
}

func (e *lineError) Error() string { return e.err.Error() }
func (e *lineError) Unwrap() error { return e.err }

// at annotates err with the line of n, unless it already has a line.
func at(n *yaml.Node, err error) error {
	if err == nil || errors.As(err, new(*lineError)) || errors.As(err, new(Problems)) {
		return err
	}
	return &lineError{line: n.Line, err: err}
}

// redisConfLine matches a line found in nearly every redis.conf and in no valid phonond configuration.
var redisConfLine = regexp.MustCompile(
	`(?m)^(port|bind|protected-mode|daemonize|appendonly|databases|save|requirepass|maxmemory) +[^:#\s]`)

// parseYAML returns the root node of a document, or nil if it contains only comments.
func parseYAML(data []byte) (*yaml.Node, error) {
	dec := yaml.NewDecoder(bytes.NewReader(data))
	var root, more yaml.Node
	switch err := dec.Decode(&root); {
	case errors.Is(err, io.EOF):
		return nil, nil
	case err != nil && strings.Contains(err.Error(), "anchor"):
		// Hide the YAML library's error: it quotes the text, which may be a password.
		return nil, &lineError{
			line: aliasLine(data),
			err:  errors.New("anchors are not supported: quote a value that starts with * or &"),
		}
	case err != nil:
		return nil, err
	}
	if err := dec.Decode(&more); !errors.Is(err, io.EOF) {
		return nil, at(&more, errors.New("more than one document: remove the line --- and everything below it"))
	}
	return root.Content[0], nil
}

// alias matches a line whose value starts with *.
var alias = regexp.MustCompile(`(?m)^[^#\n]*(?:[:-]\s|[\[,])\s*\*`)

// aliasLine returns the line of the first YAML alias, or 0. The library's error lacks the line.
func aliasLine(data []byte) int {
	match := alias.FindIndex(data)
	if match == nil {
		return 0
	}
	return 1 + bytes.Count(data[:match[1]], []byte("\n"))
}

// file applies a configuration file. It returns false if the file is not YAML.
func (l *loader) file(path string, data []byte) bool {
	if redisConfLine.Match(data) {
		l.problems = append(l.problems, Problem{
			Where: path,
			Text:  "this is a Redis configuration file; phonond has its own settings, such as resp.listen for the port: see docs/reference/configuration.md",
		})
		return false
	}

	root, err := parseYAML(data)
	found := problemsOf("", err)
	if root != nil {
		found = l.settings.read(root, "")
		l.warnOfCutPasswords(path, root)
	}

	odd := findConfusables(data)
	if err != nil && len(odd) > 0 { // the YAML library's error about look-alike characters is unhelpful
		found = nil
	}
	l.confusables = inFile(path, odd)
	l.problems = append(l.problems, inFile(path, found)...)
	return err == nil
}

// warnOfCutPasswords warns about each unquoted password that is followed by a comment, which may be meant as a part
// of it. That is no error, because a file with a real comment must keep working.
func (l *loader) warnOfCutPasswords(path string, n *yaml.Node) {
	for i := 0; n.Kind == yaml.MappingNode && i < len(n.Content); i += 2 {
		k, v := n.Content[i], n.Content[i+1]
		// A plain scalar has no style bits, apart from that of an explicit tag.
		unquoted := v.Style&^yaml.TaggedStyle == 0
		if strings.HasSuffix("."+k.Value, ".password") && unquoted && v.LineComment != "" {
			l.c.loadWarnings = append(l.c.loadWarnings, fmt.Sprintf(
				"%s:%d: the # and the text after it are a comment, not part of the password: put the password in single quotes",
				path, v.Line))
		}
		l.warnOfCutPasswords(path, v)
	}
}

// inFile sets Where to the path and line of each problem.
func inFile(path string, found Problems) Problems {
	for i, p := range found {
		found[i].Where = path
		if p.line > 0 {
			found[i].Where = fmt.Sprintf("%s:%d", path, p.line)
		}
	}
	return found
}

// table indexes settings by key.
type table map[string]Setting

func tableOf(settings []Setting) table {
	t := table{}
	for _, s := range settings {
		t[s.Key] = s
	}
	return t
}

// read applies a YAML mapping to the settings under prefix, and returns all problems.
func (t table) read(n *yaml.Node, prefix string) (wrong Problems) {
	fail := func(line int, key, format string, args ...any) {
		wrong = append(wrong, Problem{Key: key, Text: fmt.Sprintf(format, args...), line: line})
	}
	if n.Tag == "!!null" && prefix != "" {
		return nil // all settings of the section are commented out
	}
	if n.Kind != yaml.MappingNode {
		fail(n.Line, strings.TrimSuffix(prefix, "."), "settings were expected here, NAME: VALUE")
		return wrong
	}

	lines := map[string]int{}
	for i := 0; i < len(n.Content); i += 2 {
		k, v := n.Content[i], n.Content[i+1]
		key := prefix + k.Value
		if first, twice := lines[key]; twice {
			fail(k.Line, key, "is set twice, first in line %d", first)
			continue
		}
		lines[key] = k.Line

		// Without a space after the colon, as in {password:abc}, YAML takes the name and the value for one key.
		name, _, glued := strings.Cut(key, ":")
		s, known := t[key]
		afterInlinePassword := i > 0 && n.Style == yaml.FlowStyle && n.Content[i-2].Value == "password"
		switch {
		case known:
			wrong = append(wrong, problemsOf(key, setYAML(s.value, v))...)
		case t.isSection(key):
			wrong = append(wrong, t.read(v, key+".")...)
		case afterInlinePassword && v.Tag == "!!null":
			// The key may be the rest of a password with an unquoted comma, so do not print it.
			fail(k.Line, prefix+"password", "quote a password that contains a comma")
		case glued: // do not print the text after the colon, which may be a password
			fail(k.Line, name, "write a space between the colon and the value")
		default:
			fail(k.Line, key, "there is no such setting%s", t.suggest(key))
		}
	}
	return wrong
}

func (t table) isSection(key string) bool {
	for s := range t {
		if strings.HasPrefix(s, key+".") {
			return true
		}
	}
	return false
}

// suggest returns a hint that names settings similar to key.
func (t table) suggest(key string) string {
	key = strings.ToLower(key)
	last := key[strings.LastIndexByte(key, '.')+1:]
	var near []string
	for s := range t {
		if editDistance(s, key) <= 2 || strings.HasSuffix(s, "."+last) {
			near = append(near, s)
		}
	}
	if len(near) == 0 {
		return "; docs/reference/configuration.md lists them"
	}
	slices.Sort(near)
	return "; perhaps " + strings.Join(near, " or ")
}

// editDistance returns the Levenshtein distance between a and b.
func editDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0]++
		for j := range len(b) {
			replace := diagonal
			if a[i] != b[j] {
				replace++
			}
			diagonal = row[j+1]
			row[j+1] = min(replace, row[j]+1, diagonal+1)
		}
	}
	return row[len(b)]
}

// setYAML sets v from a YAML node: a scalar through Set, other nodes through v's own setYAML. Errors carry a
// line number.
func setYAML(v value, n *yaml.Node) error {
	if own, ok := v.(interface{ setYAML(*yaml.Node) error }); ok && n.Kind != yaml.ScalarNode {
		return at(n, own.setYAML(n))
	}
	s, err := stringOf(n)
	if _, secret := v.(password); secret && (err != nil || n.Anchor != "") {
		err = errors.New("YAML does not parse this as a string: put the password in single quotes")
	}
	if err == nil {
		err = hintTrailingPeriod(s, v.Set(s))
	}
	if err != nil {
		return &lineError{line: n.Line, err: err}
	}
	return nil
}

// stringOf returns a scalar verbatim, without YAML's type coercion: 012 stays "012", and no stays "no".
func stringOf(n *yaml.Node) (string, error) {
	standardTag := slices.Contains([]string{"!!str", "!!int", "!!float", "!!bool"}, n.Tag)
	tagged := n.Style&yaml.TaggedStyle != 0
	quoted := n.Style&(yaml.SingleQuotedStyle|yaml.DoubleQuotedStyle) != 0
	switch {
	case n.Kind == yaml.AliasNode:
		return "", at(n, errors.New("anchors are not supported: repeat the value"))
	case n.Kind != yaml.ScalarNode:
		return "", at(n, errors.New("one value was expected, not a list or a mapping"))
	case n.Tag == "!!null":
		return "", at(n, errors.New("has no value: give one, or remove the line"))
	case tagged && !standardTag, n.Value == "" && !quoted:
		return "", at(n, errors.New("YAML does not parse this as a string: quote a value that starts with !, | or >"))
	}
	return n.Value, nil
}

func stringsOf(n *yaml.Node) ([]string, error) {
	if n.Kind != yaml.SequenceNode {
		return nil, at(n, errors.New("a list was expected, [A, B]"))
	}
	var all []string
	for _, item := range n.Content {
		s, err := stringOf(item)
		if err != nil {
			return nil, err
		}
		if s == "" {
			return nil, at(item, errors.New("has an empty item"))
		}
		all = append(all, s)
	}
	return all, nil
}

// eachPair calls f for each pair of a mapping.
func eachPair(n *yaml.Node, f func(k, v *yaml.Node) error) error {
	if n.Kind != yaml.MappingNode {
		return at(n, errors.New("a mapping was expected, NAME: VALUE"))
	}
	for i := 0; i < len(n.Content); i += 2 {
		if err := f(n.Content[i], n.Content[i+1]); err != nil {
			return err
		}
	}
	return nil
}
