package acl

import (
	"strings"
	"testing"
)

func TestACLFileErrorsNameLineAndHidePasswords(t *testing.T) {
	catalog := NewCatalog([]Command{{Name: "get"}}, nil, func(string) bool { return false })
	for rules, want := range map[string]string{
		"on >s3cret ~* +gett":        "line 3: user app: rule '+gett': Unknown command",
		"on >s3cret ~* allcomands":   "line 3: user app: rule 'allcomands': Syntax error",
		"on nopass (+get ~* +gett)":  "line 3: user app: rule '(+get ~* +gett)'",
		"on #s3cret":                 "line 3: user app: rule '#(hidden)': The password hash",
		"on !s3cret":                 "line 3: user app: rule '!(hidden)'",
		"on <s3cret":                 "line 3: user app: rule '<(hidden)'",
		"on nopass (+get >s3cret)":   "line 3: user app: rule '(+get >(hidden)'",
		"on s3cret ~* +get":          "line 3: user app: rule 2 is not shown",
		"on >two s3cret ~* +get":     "line 3: user app: rule 3 is not shown",
		"on nopass (>s3cret ~* +get": "line 3: Unmatched parenthesis",
	} {
		lines, err := ParseFile("# the users\n\nuser app " + rules)
		if err == nil {
			_, err = catalog.UserOf(lines[0])
		}
		if err == nil || !strings.HasPrefix(err.Error(), want) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%s: %v, want %s", rules, err, want)
		}
	}
}
