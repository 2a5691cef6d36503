package config

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// secretFile writes a file that only its owner can read.
func secretFile(t *testing.T, text string) string {
	t.Helper()
	return writeFile(t, filepath.Join(t.TempDir(), "secret"), text, 0o600)
}

func warnings(c *Config) string { return strings.Join(c.Warnings(), "\n") }

func TestPasswordFileSkipsCommentsAndWarnsOnAmbiguity(t *testing.T) {
	for _, tt := range []struct {
		text     string
		want     []string // nil if the file is rejected
		wantText string   // expected in the error or a warning, after the file name
	}{
		{"# rotated in May\nhunter2\n", []string{"hunter2"}, ""},
		{"\n \n\t\nhunter2\n\n  # old\n#\n", []string{"hunter2"}, ""},
		{"hunter2\rhunter3\r", []string{"hunter2", "hunter3"}, ""},
		{"hunter#2\nhunter 3", []string{"hunter#2", "hunter 3"}, ""},
		{"hunter2\n#hunter1\n", []string{"hunter2"}, ":2: the line begins with #"},
		{"\r\nhunter2 \r\n", []string{"hunter2", "hunter2 "}, ":2: the spaces around"},
		{"hunter2 # new\n", []string{"hunter2 # new"}, ":1: the # and the text after it are part"},
		{`"hunter2"`, []string{`"hunter2"`}, ":1: the quotes are part"},
		{"hunter\u200b2", []string{"hunter\u200b2"}, ":1: an invisible character"},
		{"#hunter2\n", nil, ":1: the line begins with #"},
		{"\n# hunter2\n", nil, ":2: the line begins with #"},
		{" \n", nil, " is empty"},
	} {
		path := secretFile(t, tt.text)
		c, err := loadText(t, minimal, "--resp-password-file", path)
		var got []string
		var said string
		if err != nil {
			said = err.Error()
		} else {
			got, said = c.RESP.Passwords(), warnings(c)
		}
		if !slices.Equal(got, tt.want) || (err != nil) != (tt.want == nil) {
			t.Errorf("%q: passwords %q, error %v; want %q", tt.text, got, err, tt.want)
		}
		if (said == "") != (tt.wantText == "") || said != "" && !strings.Contains(said, path+tt.wantText) || strings.Contains(said, "hunter") {
			t.Errorf("%q: message %q, want %q and no secret", tt.text, said, tt.wantText)
		}
	}
}

func TestMirrorAndGossipSecretFilesAllowComments(t *testing.T) {
	c, err := loadText(t, minimal+"mirror: {east: {addresses: [127.0.0.2], password_file: "+secretFile(t, "# of the Redis\nhunter2\n \n")+"}}",
		"--gossip-keys-file", secretFile(t, "# since May\r\n"+testKey+" # new\r\n#"+testKey+"\r\n"))
	if err != nil {
		t.Fatal(err)
	}
	if got := c.Mirror["east"].Password.Reveal(); got != "hunter2" || !slices.Equal(c.Gossip.Keys, Secrets{testKey}) || warnings(c) != "" {
		t.Errorf("mirror password %q, keys %q, warnings %q", got, []string(c.Gossip.Keys), warnings(c))
	}
	path := secretFile(t, "# keys\n"+testKey+"\nhunter2\n")
	if _, err = loadText(t, minimal, "--gossip-keys-file", path); err == nil || !strings.Contains(err.Error(), path+":3: the key is not base64") {
		t.Errorf("a wrong key: %v", err)
	}
}

// A password that YAML parses as syntax is rejected with its line number, and never echoed.
func TestPasswordWithYAMLSyntaxIsRejectedWithoutLeaking(t *testing.T) {
	for _, value := range []string{
		"!hunter2", "!!hunter2", "!hunter 2", "!!hunter 2", "!<hunter2>", "!", "!!str", "&hunter2", "&hunter 2",
		"*hunter2", "#hunter2", "|", ">", ">-", "|2", ">hunter2",
		"~", "null", "@hunter2", "%hunter2", "`hunter2", "[hunter2]", "{hunter2}", "hunter: 2", `"\n"`, `" "`,
	} {
		for _, before := range []string{"resp:\n  password: ", "resp:\n  password_file: ", "mirror: {east: {addresses: [h],\n  password: "} {
			text := minimal + before + value + "\n"
			if strings.HasPrefix(before, "mirror") {
				text += "  }}\n"
			}
			_, err := loadText(t, text)
			switch {
			case err == nil:
				t.Errorf("%s%s is accepted", before, value)
			case !strings.HasSuffix(before, "resp:\n  password: "):
			case strings.Contains(err.Error(), "hunter"), !strings.Contains(err.Error(), "p.yaml:7") && !strings.Contains(err.Error(), "line 7"):
				t.Errorf("password: %s: %v", value, err)
			}
		}
	}
	if _, err := loadText(t, minimal+"resp: {password: a,hunter2}"); err == nil || strings.Contains(err.Error(), "hunter") {
		t.Errorf("a comma in braces: %v", err)
	}
	for value, want := range map[string]string{`"!a"`: "!a", `'#a'`: "#a", "a#b": "a#b", "a # b": "a", "!!str 012": "012", "|\n    a": "a", `""`: ""} {
		if c, err := loadText(t, minimal+"resp:\n  password: "+value+"\n"); err != nil || strings.Join(c.RESP.Passwords(), ",") != want {
			t.Errorf("password: %s: %v, want %q", value, err, want)
		}
	}
}

func TestSettingsAcceptSynonyms(t *testing.T) {
	for key, spellings := range map[string]map[string]string{
		"resp.cluster_enabled": {"True": "true", "FALSE": "false", "1": "true", "0": "false", "yes": "true", "Off": "false"},
		"resp.debug":           {"True": "yes", "0": "no", "LOCAL": "local"},
		"http.listen":          {"false": "off", "No": "off"},
		"max_memory":           {"2G": "1953125kb", "512Mi": "512mb", "2GB": "2gb", "1.5Gi": "1536mb", "1 TiB": "1024gb"},
		"log.level":            {"WARNING": "warn", "notice": "info", "verbose": "debug", "Error": "error"},
		"resp.max_clients":     {"20_000": "20000"},
	} {
		s := tableOf(Settings())[key]
		for text, want := range spellings {
			for way, given := range map[string]struct {
				file      string
				args, env []string
			}{
				"file": {file: key + ": " + text}, "flag": {args: []string{"--" + s.Flag(), text}},
				"variable": {env: []string{s.Env() + "=" + text}}, "variable with CR": {env: []string{s.Env() + "=" + text + "\r"}},
			} {
				c, err := Load(append(given.args, "--config", secretFile(t, minimal+given.file)), given.env)
				if err != nil {
					t.Errorf("%s %s in a %s: %v", key, text, way, err)
				} else if got := tableOf(c.settings())[key].value.String(); got != want {
					t.Errorf("%s %s in a %s is %s, want %s", key, text, way, got, want)
				}
			}
		}
	}
}

func TestEnvVariablesDropTrailingCarriageReturn(t *testing.T) {
	c, err := Load(nil, []string{"PHONOND_CONFIG=" + secretFile(t, minimal) + "\r", "PHONOND_RESP_PASSWORD=hunter2\r"})
	if err != nil || !slices.Equal(c.RESP.Passwords(), []string{"hunter2"}) {
		t.Errorf("trailing CR was not trimmed from the password: %v", err)
	}
}

func TestEmptyEnvVariableClearsOnlyOptionalSettings(t *testing.T) {
	env := []string{"PHONOND_CONFIG=" + secretFile(t, minimal+"log: {level: warn}\nresp: {password: hunter2}\n")}
	for _, s := range Settings() {
		env = append(env, s.Env()+"=")
	}
	c, err := Load(nil, env)
	if err != nil {
		t.Fatal(err)
	}
	if c.Region != "east" || c.Log.Level != "warn" || c.RESP.MaxClients != 10_000 {
		t.Errorf("region %q, level %q, %d clients", c.Region, c.Log.Level, c.RESP.MaxClients)
	}
	// For compatibility with earlier releases, an empty variable clears an optional setting.
	want := "PHONOND_RESP_PASSWORD is empty, which clears resp.password"
	if c.RESP.Password != "" || len(c.Warnings()) != 1 || !strings.Contains(warnings(c), want) {
		t.Errorf("warnings %q, want %q", warnings(c), want)
	}
}

func TestSizeWithoutUnitWarns(t *testing.T) {
	for args, want := range map[string]string{
		"--max-memory=512":   "max_memory is only 512 bytes",
		"--disk-low=256":     "disk.low is only 256 bytes",
		"--max-memory=512mb": "",
		"--max-memory=0":     "",
	} {
		c, err := loadText(t, minimal, args)
		if err != nil {
			t.Fatal(err)
		}
		if got := warnings(c); (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("%s: warnings %q, want %q", args, got, want)
		}
	}
}
