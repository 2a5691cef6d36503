package acl

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Default holds the initial rules of the default user.
const Default = "on nopass ~* &* +@all"

// MaxName is the maximum length of a user name, in bytes.
const MaxName = 128

// CheckName returns an error if name is not a valid user name.
func CheckName(name string) error {
	switch {
	case name == "":
		return errors.New("user name is empty")
	case len(name) > MaxName:
		return fmt.Errorf("user name is longer than %d bytes", MaxName)
	case strings.ContainsFunc(name, func(r rune) bool { return r <= ' ' || r == 0x7f || r == 0xfffd }):
		return redisError("Usernames can't contain spaces or null characters")
	}
	return nil
}

// Join reassembles selectors that were split across arguments: "(+get", "~a)" becomes "(+get ~a)".
func Join(words []string) ([]string, error) {
	var rules []string
	open := ""
	for _, word := range words {
		switch {
		case open != "":
			open += " " + word
		case strings.HasPrefix(word, "("):
			open = word
		default:
			rules = append(rules, word)
			continue
		}
		if strings.HasSuffix(open, ")") {
			rules, open = append(rules, open), ""
		}
	}
	if open != "" {
		start := hidePasswords(strings.Fields(open)[0])
		return nil, redisError("Unmatched parenthesis in acl selector starting at '" + start + "'.")
	}
	return rules, nil
}

// Split splits text into ACL rules, keeping each parenthesized selector as one rule.
func Split(text string) ([]string, error) { return Join(strings.Fields(text)) }

// Line is a line of an ACL file.
type Line struct {
	Number int // line number, starting at 1
	User   string
	Rules  []string
}

// ParseFile returns the lines of a text such as "user alice on >secret ~app:* +@all". This is the format of Redis's ACL
// files and of ACL LIST. Empty lines, and those that begin with #, are left out.
func ParseFile(text string) ([]Line, error) {
	var lines []Line
	users := map[string]bool{}
	for i, line := range strings.Split(text, "\n") {
		words := strings.Fields(line)
		if len(words) == 0 || words[0][0] == '#' {
			continue
		}
		if !strings.EqualFold(words[0], "user") || len(words) < 2 {
			return nil, fmt.Errorf("line %d: expected \"user NAME RULE ...\"", i+1)
		}
		name := words[1]
		if err := CheckName(name); err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		}
		if users[name] {
			return nil, fmt.Errorf("line %d: duplicate user %s", i+1, name)
		}
		rules, err := Join(words[2:])
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		}
		users[name] = true
		lines = append(lines, Line{Number: i + 1, User: name, Rules: rules})
	}
	return lines, nil
}

// UserOf parses the user on a line. Errors name the line and, unless it may be a password, the invalid rule.
func (c *Catalog) UserOf(l Line) (*User, error) {
	u := c.New(l.User)
	for i, rule := range l.Rules {
		err := u.Apply(rule)
		switch {
		case err == nil:
		case l.mayBePassword(i):
			return nil, fmt.Errorf("line %d: user %s: rule %d is not shown, since it may be a password, which needs a > in front and has no spaces: %w",
				l.Number, l.User, i+1, errors.Unwrap(err))
		default:
			return nil, fmt.Errorf("line %d: user %s: rule %w", l.Number, l.User, err)
		}
	}
	return u, nil
}

// mayBePassword reports whether rule i may be a password without its ">", or the rest of a password that
// contains a space.
func (l Line) mayBePassword(i int) bool {
	// If the line has a password or nopass elsewhere, an unrecognized word is taken for a mistyped rule, unless it
	// directly follows a password.
	needsNone := slices.ContainsFunc(l.Rules, func(r string) bool {
		return IsPassword(r) || strings.EqualFold(r, "nopass")
	})
	followsPassword := i > 0 && IsPassword(l.Rules[i-1])
	return Redact(l.Rules[i]) == "" && (!needsNone || followsPassword)
}

// hidePasswords returns a rule, which may be a selector, without its passwords and hashes.
func hidePasswords(rule string) string {
	if IsPassword(rule) {
		return rule[:1] + "(hidden)"
	}
	for i := 1; i < len(rule) && rule[0] == '('; i++ {
		if IsPassword(rule[i:]) && (i == 1 || rule[i-1] == ' ') {
			return rule[:i+1] + "(hidden)"
		}
	}
	return rule
}

// IsPassword reports whether a rule adds or removes a password, or the hash of one.
func IsPassword(rule string) bool { return rule != "" && strings.ContainsRune("><#!", rune(rule[0])) }

// keywords are the rules that are a single word.
var keywords = strings.Fields(`on off nopass resetpass reset clearselectors sanitize-payload skip-sanitize-payload
	allcommands nocommands allkeys resetkeys allchannels resetchannels`)

// Redact returns the loggable form of a rule or of a word in a selector. A password or hash is hidden except
// for its operator. An unrecognized word yields "", since it may be a password without its ">".
func Redact(rule string) string {
	if IsPassword(rule) {
		return hidePasswords(rule)
	}
	for word := range strings.FieldsSeq(strings.Trim(rule, "()")) {
		if !strings.ContainsRune("+-~%&", rune(word[0])) && !slices.Contains(keywords, strings.ToLower(word)) {
			return ""
		}
	}
	return rule
}
