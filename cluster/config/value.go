package config

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"phonond/cluster/shared/input"
)

// value gets and sets a Config field as text, the form used by flags, variables and most values in the file.
type value interface {
	Set(string) error
	String() string // returns the value in the form that Set parses; secrets are hidden
	check() error   // validates the value, however it was set
	kind() string   // describes the valid values, for docs/reference/configuration.md
}

// scalar is a value that is a YAML scalar in the file.
type scalar[T any] struct {
	p      *T
	parse  func(string) (T, error)
	format func(T) string
	valid  func(T) error
	what   string
}

func (v scalar[T]) Set(s string) error {
	t, err := v.parse(s)
	if err == nil {
		*v.p = t
	}
	return err
}
func (v scalar[T]) String() string { return v.format(*v.p) }
func (v scalar[T]) check() error   { return v.valid(*v.p) }
func (v scalar[T]) kind() string   { return v.what }

func verbatim(s string) (string, error) { return s, nil }
func alwaysValid[T any](T) error        { return nil }

// path is a file or directory name. As in a shell, ~/ expands to the home directory.
func path(p *string) value {
	parse := func(s string) (string, error) {
		rest, home := strings.CutPrefix(s, "~/")
		if !home {
			return s, nil
		}
		dir, err := os.UserHomeDir()
		if err != nil {
			return "", fmt.Errorf("%s: %w: use an absolute path", s, err)
		}
		return filepath.Join(dir, rest), nil
	}
	return scalar[string]{p: p, parse: parse, format: strings.Clone, valid: alwaysValid[string], what: "text"}
}

func text(p *string) value {
	return scalar[string]{p: p, parse: verbatim, format: strings.Clone, valid: alwaysValid[string], what: "text"}
}

// redisVersion accepts a version such as 7.4.0, and completes 7.4 or 8 with zeros, because libraries expect three numbers.
func redisVersion(p *string) value {
	complete := func(s string) (string, error) {
		return strings.TrimSpace(s) + strings.Repeat(".0", max(2-strings.Count(s, "."), 0)), nil
	}
	check := func(s string) error {
		if !threeNumbers.MatchString(s) {
			return errors.New("must be a version such as 7.4.0")
		}
		return nil
	}
	return scalar[string]{p: p, parse: complete, format: strings.Clone, valid: check, what: "version"}
}

var threeNumbers = regexp.MustCompile(`^\d{1,3}\.\d{1,3}\.\d{1,3}$`)

// MaxName is the maximum length of a node id, region name or cluster name. These appear in directory names and
// peer messages.
const MaxName = 64

func name(p *string) value {
	return scalar[string]{p: p, parse: verbatim, format: strings.Clone, valid: checkName, what: "name"}
}

func checkName(s string) error {
	ok := func(r rune) bool {
		letter := 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z'
		digit := '0' <= r && r <= '9'
		return letter || digit || r == '.' || r == '_' || r == '-'
	}
	switch {
	case len(s) > MaxName:
		return fmt.Errorf("%.20q... has %d characters, at most %d are allowed", s, len(s), MaxName)
	case strings.HasPrefix(s, ".") || strings.IndexFunc(s, func(r rune) bool { return !ok(r) }) >= 0:
		return fmt.Errorf("%q is not a name: use letters, digits, '.', '_' and '-', and do not start with '.'", s)
	}
	return nil
}

// address parses an address to listen on; target parses one to dial, whose port is optional.
func address(p *string) scalar[string] {
	return scalar[string]{p: p, parse: verbatim, format: strings.Clone, valid: checkAddress, what: "host:port"}
}

func target(p *string) value {
	return optional(scalar[string]{
		p:      p,
		parse:  verbatim,
		format: strings.Clone,
		valid:  checkHost,
		what:   "host or host:port",
	})
}

func addressOrOff(p *string) value {
	parse := func(s string) (string, error) { return offIfFalse(s), nil }
	return scalar[string]{
		p:      p,
		parse:  parse,
		format: strings.Clone,
		valid: func(s string) error {
			if s == Off {
				return nil
			}
			return checkAddress(s)
		},
		what: "host:port or off",
	}
}

// offIfFalse maps any spelling of false to [Off], and returns other strings unchanged.
func offIfFalse(s string) string {
	if on, ok := input.Bool(s); ok && !on {
		return Off
	}
	return s
}

func checkAddress(s string) error {
	_, port, err := net.SplitHostPort(s)
	if err != nil {
		return fmt.Errorf("%q is not host:port", s)
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return fmt.Errorf("%q: the port must be from 1 to 65535", s)
	}
	return nil
}

func checkHost(s string) error {
	addr := input.WithPort(s, ClusterPort)
	if err := checkAddress(addr); err != nil {
		return err
	}
	if host, _, _ := net.SplitHostPort(addr); anyHost(host) {
		return fmt.Errorf("%q cannot be dialled: specify a host, not a wildcard", s)
	}
	return nil
}

func choice[T ~string](p *T, options ...T) scalar[T] {
	var words []string
	for _, o := range options {
		words = append(words, string(o))
	}
	want := strings.Join(words, " or ")
	return scalar[T]{
		p: p,
		parse: func(s string) (T, error) {
			for _, o := range options {
				if strings.EqualFold(strings.TrimSpace(s), string(o)) {
					return o, nil
				}
			}
			return T(s), nil
		},
		format: func(t T) string { return string(t) },
		valid: func(t T) error {
			if !slices.Contains(options, t) {
				return fmt.Errorf("%q is not %s", string(t), want)
			}
			return nil
		},
		what: want,
	}
}

// optional allows a setting to be empty.
func optional[T ~string](v scalar[T]) value {
	valid := v.valid
	v.valid = func(t T) error {
		if t == "" {
			return nil
		}
		return valid(t)
	}
	return v
}

func ranged[T int | time.Duration | Size](
	p *T, parse func(string) (T, error), format func(T) string, lo, hi T, what string,
) value {
	return scalar[T]{
		p:      p,
		parse:  parse,
		format: format,
		valid: func(t T) error {
			if t < lo || t > hi {
				return fmt.Errorf("%s is out of range: %s to %s", format(t), format(lo), format(hi))
			}
			return nil
		},
		what: fmt.Sprintf("%s, %s to %s", what, format(lo), format(hi)),
	}
}

func count(p *int, lo, hi int) value {
	parse := func(s string) (int, error) {
		n, err := strconv.Atoi(strings.ReplaceAll(strings.TrimSpace(s), "_", ""))
		if err != nil {
			return 0, fmt.Errorf("%q is not a number", s)
		}
		return n, nil
	}
	return ranged(p, parse, strconv.Itoa, lo, hi, "number")
}

func duration(p *time.Duration, lo, hi time.Duration) value {
	parse := func(s string) (time.Duration, error) {
		d, err := input.Duration(s)
		if err != nil {
			return 0, fmt.Errorf("%q is not a duration such as 500ms, 10s or 2m", s)
		}
		return d, nil
	}
	return ranged(p, parse, shortDuration, lo, hi, "duration")
}

// durationOrOff is like duration, but also accepts off and 0, which it stores as 0.
func durationOrOff(p *time.Duration, lo, hi time.Duration) value {
	on := duration(p, lo, hi).(scalar[time.Duration])
	v := on
	v.what += ", or off"
	v.parse = func(s string) (time.Duration, error) {
		if offIfFalse(s) == Off {
			return 0, nil
		}
		return on.parse(s)
	}
	v.format = func(d time.Duration) string {
		if d == 0 {
			return Off
		}
		return on.format(d)
	}
	v.valid = func(d time.Duration) error {
		if d == 0 {
			return nil
		}
		return on.valid(d)
	}
	return v
}

// shortDuration formats d without trailing zero units: 2m rather than 2m0s.
func shortDuration(d time.Duration) string {
	s := d.String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return s
}

func size(p *Size, lo, hi Size) value { return ranged(p, parseSize, Size.String, lo, hi, "size") }

// Size is a number of bytes. [input.Size] defines its syntax.
type Size int64

func parseSize(s string) (Size, error) {
	n, ok := input.Size(s)
	if !ok {
		return 0, fmt.Errorf("%q is not a size such as 64kb, 32mb or 1gb", s)
	}
	return Size(n), nil
}

// String formats s in the largest unit that divides it.
func (s Size) String() string {
	for i, unit := range []string{"gb", "mb", "kb"} {
		if bytes := Size(1) << (30 - 10*i); s != 0 && s%bytes == 0 {
			return strconv.FormatInt(int64(s/bytes), 10) + unit
		}
	}
	return strconv.FormatInt(int64(s), 10)
}

// UnitWarning returns a warning if s is so small that its unit was probably omitted, and "" otherwise.
func (s Size) UnitWarning(setting string) string {
	if s == 0 || s >= 1<<20 {
		return ""
	}
	return fmt.Sprintf("%s is only %d bytes: did you forget a unit, as in 512mb?", setting, int64(s))
}

func boolean(p *bool) value {
	parse := func(s string) (bool, error) {
		b, ok := input.Bool(s)
		if !ok {
			return false, fmt.Errorf("%q is not true or false", s)
		}
		return b, nil
	}
	return scalar[bool]{p: p, parse: parse, format: strconv.FormatBool, valid: alwaysValid[bool], what: "true or false"}
}

// YesNo maps any spelling of a boolean to "yes" or "no", and returns other strings unchanged.
func YesNo(s string) string {
	switch b, ok := input.Bool(s); {
	case !ok:
		return s
	case b:
		return "yes"
	}
	return "no"
}

// levelName maps any spelling of a log level to its log.level name, and returns other strings unchanged.
func levelName(s string) string {
	if level, ok := input.Level(s); ok {
		return level.String()
	}
	return s
}

// synonyms makes a setting with a fixed list of values accept any string that canonical maps to one of them.
func synonyms(v scalar[string], canonical func(string) string) value {
	parse := v.parse
	v.parse = func(s string) (string, error) { return parse(canonical(s)) }
	return v
}

// items is a list, written as a,b,c in a flag or variable.
type items struct {
	p      *[]string
	hidden bool
	valid  func(string) error // checks one item
	what   string
}

func list(p *[]string) value {
	return items{p: p, valid: alwaysValid[string], what: "list of strings"}
}

func names(p *[]string) value {
	return items{p: p, valid: checkName, what: "list of names"}
}

func secrets(p *Secrets) value {
	return items{p: (*[]string)(p), hidden: true, valid: alwaysValid[string], what: "list of strings"}
}

func (v items) Set(s string) error {
	*v.p = nil
	if s == "" {
		return nil
	}
	for item := range strings.SplitSeq(s, ",") {
		item = strings.TrimSpace(item)
		if item == "" {
			return errors.New("has an empty item")
		}
		*v.p = append(*v.p, item)
	}
	return nil
}

func (v items) setYAML(n *yaml.Node) (err error) {
	*v.p, err = stringsOf(n)
	return err
}

func (v items) String() string {
	if v.hidden {
		return Secrets(*v.p).String()
	}
	return strings.Join(*v.p, ",")
}

func (v items) check() error {
	for _, item := range *v.p {
		if err := v.valid(item); err != nil {
			return err
		}
	}
	return nil
}

func (v items) kind() string { return v.what }
