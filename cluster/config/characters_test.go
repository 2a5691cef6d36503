package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// For files copied from web pages or word processors, the error names each confusable character and its
// position.
func TestLoadReportsConfusableCharacters(t *testing.T) {
	const whole = "node: a\nregion: east\ndata_dir: /tmp/a\nregions:\n  east: [127.0.0.1]\nresp:\n  listen: 127.0.0.1:6379\n"
	for name, tt := range map[string]struct {
		old, new string // replacement to apply to the file
		want     string // "" if the file is valid
	}{
		"as it should be":       {"", "", ""},
		"a tab":                 {"  listen", "\tlisten", ":7: character 1 of the line is a tab: use spaces to indent"},
		"spaces and a tab":      {"  east", "  \teast", ":5: character 3 of the line is a tab"},
		"a tab before a secret": {"  listen", "  debug: no\n\tpassword: a\n  listen", ":8: character 1 of the line is a tab"},
		"a code fence":          {"node: a", "```yaml\nnode: a", ":1: the line is a Markdown code fence"},
		"a tab behind a key":    {"node: a", "node:\ta", ""},
		"a no-break space":      {"region: east", "region:\u00a0east", ":2: character 8 of the line is a no-break space: type a space"},
		"in the indentation":    {"  listen", "\u00a0 listen", ":7: character 1 of the line is a no-break space"},
		"another space":         {"node: a", "node:\u2003a", ":1: character 6 of the line is a non-ASCII space (U+2003)"},
		"an invisible one":      {"node: a", "node: \u200ba", ":1: character 7 of the line is invisible (U+200B)"},
		"full-width letters":    {"node: a", "node: ａ", ":1: character 7 of the line is ａ, which is full-width: type a"},
		"a full-width colon":    {"node: a", "node： a", ":1: character 5 of the line is ：, which is full-width: type :"},
		"curly quotes":          {"node: a", "node: “a”", ":1: character 7 of the line is “: type \""},
		"a full stop": {
			"resp:",
			"request_timeout: 10s.\nresp:",
			"request_timeout: \"10s.\" is not a duration such as 500ms, 10s or 2m. Remove the trailing period",
		},
		"a full stop in a port": {"6379", "6379.", "the port must be from 1 to 65535. Remove the trailing period"},
		"in a comment":          {"node: a", "node: a # “a”", ""},
		"in a good value":       {"/tmp/a", "/tmp/ａ", ""},
		"in a password":         {"resp:", "nonsense: 1\nresp:\n  password: “ａ", "there is no such setting"},
	} {
		path := filepath.Join(t.TempDir(), "phonond.yaml")
		if err := os.WriteFile(path, []byte(strings.Replace(whole, tt.old, tt.new, 1)), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := Load([]string{"--config", path}, nil)
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: Load returned %v", name, err)
		}
		if err != nil && (strings.Contains(err.Error(), "token") || strings.Contains(err.Error(), "mapping values") ||
			name == "in a password" && strings.Contains(err.Error(), "ａ")) {
			t.Errorf("%s: Load returned %v", name, err)
		}
	}
}
