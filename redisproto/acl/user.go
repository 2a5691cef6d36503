package acl

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// User is an ACL user. Only [User.Apply] modifies it.
type User struct {
	Name       string
	On         bool     // the user is enabled and may log in
	NoPassword bool     // the user accepts any password
	Passwords  []string // SHA-256 hashes of the passwords, in hex, oldest first
	catalog    *Catalog
	selectors  []selector // the root selector, then the parenthesized selectors
	unlimited  bool
	allNames   bool // the root selector covers all keys and channels
}

// New returns a disabled user without permissions.
func (c *Catalog) New(name string) *User {
	return &User{Name: name, catalog: c, selectors: []selector{{allowed: c.none()}}}
}

// Parse returns a user with rules from [User.String]. They may come from another release, so unknown commands
// and categories are ignored.
func (c *Catalog) Parse(name, rules string) (*User, error) {
	u := c.New(name)
	words, err := Split(rules)
	if err != nil {
		return nil, err
	}
	for _, word := range words {
		if err := u.Apply(c.withoutUnknownGrants(word)); err != nil && !errors.Is(err, errUnknown) {
			return nil, err
		}
	}
	return u, nil
}

// withoutUnknownGrants removes the grants of unknown names from a parenthesized selector, so that its other rules apply.
// A selector with an unknown denial stays invalid, because storing it without that denial would widen it.
func (c *Catalog) withoutUnknownGrants(rule string) string {
	inner, ok := strings.CutPrefix(rule, "(")
	if !ok {
		return rule
	}
	scratch := selector{allowed: c.none()}
	known := slices.DeleteFunc(strings.Fields(strings.TrimSuffix(inner, ")")), func(word string) bool {
		return strings.HasPrefix(word, "+") && errors.Is(scratch.apply(c, word), errUnknown)
	})
	return "(" + strings.Join(known, " ") + ")"
}

// redisError is an error with Redis's exact text.
type redisError string

func (e redisError) Error() string { return string(e) }

// Error reports an invalid ACL rule.
type Error struct {
	Rule string
	Err  error
}

func (e *Error) Error() string {
	return fmt.Sprintf("'%s': %v", hidePasswords(e.Rule), e.Err)
}

func (e *Error) Unwrap() error { return e.Err }

var (
	errHash       = redisError("The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters")
	errNoPassword = redisError("The password you are trying to remove from the user does not exist")
	errTooMany    = errors.New("a user may have at most 16 passwords and 16 selectors")
)

const maxPasswords, maxSelectors = 16, 16

// Apply applies one ACL SETUSER rule to the user. A parenthesized selector counts as one rule. If the rule is
// invalid, the user is unchanged.
func (u *User) Apply(rule string) error {
	if err := u.apply(rule); err != nil {
		return &Error{Rule: rule, Err: err}
	}
	u.unlimited = slices.ContainsFunc(u.selectors, func(s selector) bool {
		return s.coversAllNames() && s.allowed.count() == len(u.catalog.commands)
	})
	u.allNames = u.selectors[0].coversAllNames()
	return nil
}

// coversAllNames reports whether the selector restricts neither keys nor channels.
func (s *selector) coversAllNames() bool {
	return s.mayUse(Key{Access: Read | Write, Prefix: true}) && s.maySubscribe(every, true)
}

func (s set) count() (n int) {
	for id := range 64 * len(s) {
		if s.has(id) {
			n++
		}
	}
	return n
}

func (u *User) apply(rule string) error {
	switch strings.ToLower(rule) {
	case "on", "off":
		u.On = len(rule) == len("on")
		return nil
	case "nopass":
		u.NoPassword = true
		u.Passwords = nil
		return nil
	case "resetpass":
		u.NoPassword = false
		u.Passwords = nil
		return nil
	case "reset":
		*u = *u.catalog.New(u.Name)
		return nil
	case "clearselectors":
		u.selectors = u.selectors[:1]
		return nil
	case "sanitize-payload", "skip-sanitize-payload": // RESTORE always validates its payload
		return nil
	}
	if inner, ok := strings.CutPrefix(rule, "("); ok {
		return u.addSelector(strings.TrimSuffix(inner, ")"))
	}
	if IsPassword(rule) {
		return u.applyPassword(rule[0], rule[1:])
	}
	return u.selectors[0].apply(u.catalog, rule)
}

func (u *User) addSelector(rules string) error {
	if len(u.selectors) > maxSelectors {
		return errTooMany
	}
	s := selector{allowed: u.catalog.none()}
	for rule := range strings.FieldsSeq(rules) {
		if strings.HasSuffix(rule, ")") { // when the rule is read back, the ")" would end the selector
			return errSyntax
		}
		if err := s.apply(u.catalog, rule); err != nil {
			return err
		}
	}
	u.selectors = append(u.selectors, s)
	return nil
}

// applyPassword applies a rule that starts with the byte how: >password and #hash add a password, and <password and
// !hash remove one.
func (u *User) applyPassword(how byte, text string) error {
	sum := text
	if how == '>' || how == '<' {
		sum = HashPassword(text)
	} else if b, err := hex.DecodeString(text); err != nil || len(b) != sha256.Size || strings.ToLower(text) != text {
		return errHash
	}
	at := slices.Index(u.Passwords, sum)
	switch add := how == '>' || how == '#'; {
	case !add && at < 0:
		return errNoPassword
	case !add:
		u.Passwords = slices.Delete(u.Passwords, at, at+1)
	case at < 0 && len(u.Passwords) == maxPasswords:
		return errTooMany
	case at < 0:
		u.Passwords = append(u.Passwords, sum)
		fallthrough
	default:
		u.NoPassword = false
	}
	return nil
}

// HashPassword returns the stored form of a password: its SHA-256 in hexadecimal.
func HashPassword(password string) string {
	sum := sha256.Sum256([]byte(password))
	return hex.EncodeToString(sum[:])
}

// Accepts reports whether the user may log in with password. The comparison takes constant time.
func (u *User) Accepts(password string) bool {
	sum, accepted := HashPassword(password), 0
	for _, want := range u.Passwords {
		accepted |= subtle.ConstantTimeCompare([]byte(sum), []byte(want))
	}
	return u.On && (u.NoPassword || accepted == 1)
}

// Includes reports whether u accepts every login and call that o does. It compares patterns as text, so it may report
// false although u's patterns cover those of o.
func (u *User) Includes(o *User) bool {
	lacksPassword := slices.ContainsFunc(o.Passwords, func(sum string) bool { return !slices.Contains(u.Passwords, sum) })
	if o.On && !u.On || !u.NoPassword && (o.NoPassword || lacksPassword) {
		return false
	}
	for _, old := range o.selectors {
		if !slices.ContainsFunc(u.selectors, func(s selector) bool { return s.includes(old) }) {
			return false
		}
	}
	return true
}

// Unlimited reports whether the user may do everything.
func (u *User) Unlimited() bool { return u.unlimited }

// AlwaysAllows reports whether the root selector allows a command with any keys and channels. If so, the caller need
// not collect those for [User.Check].
func (u *User) AlwaysAllows(id int) bool { return u.allNames && u.selectors[0].allowed.has(id) }

// Check returns whether the user may make a call. If not, object is the key or channel that is denied.
func (u *User) Check(call *Call) (reason Reason, object string) {
	for i := range u.selectors {
		why, what := u.selectors[i].check(call)
		if why == Allowed {
			return Allowed, ""
		}
		// Report the denial of the selector that came closest to allowing the call.
		if why > reason {
			reason, object = why, what
		}
	}
	return reason, object
}

// MayUse reports whether any of the user's selectors grants the requested access to key.
func (u *User) MayUse(key Key) bool {
	return slices.ContainsFunc(u.selectors, func(s selector) bool { return s.mayUse(key) })
}

// KeyPatterns returns the glob patterns of the keys to which any of the user's selectors grants the requested access.
func (u *User) KeyPatterns(access Access) (list []string) {
	for i := range u.selectors {
		for _, k := range u.selectors[i].keys {
			if k.access&access == access {
				list = append(list, k.pattern)
			}
		}
	}
	return list
}

// MaySubscribe reports whether any rule lets the user subscribe to a channel, or to a pattern of channels.
func (u *User) MaySubscribe(name string, pattern bool) bool {
	return slices.ContainsFunc(u.selectors, func(s selector) bool { return s.maySubscribe(name, pattern) })
}

// Permissions describes each of the user's selectors, the root selector first.
func (u *User) Permissions() (list []Permissions) {
	for i := range u.selectors {
		list = append(list, u.selectors[i].permissions())
	}
	return list
}

// String returns the rules that recreate the user, as in ACL LIST.
func (u *User) String() string {
	words := []string{"off"}
	if u.On {
		words[0] = "on"
	}
	if u.NoPassword {
		words = append(words, "nopass")
	}
	for _, sum := range u.Passwords {
		words = append(words, "#"+sum)
	}
	words = append(words, u.selectors[0].String())
	for i := range u.selectors[1:] {
		words = append(words, "("+u.selectors[1+i].String()+")")
	}
	return strings.Join(words, " ")
}
