package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"phonond/client/endpoint"
)

// During a rotation, a node's password file lists the current password first.
func TestPasswordFileUsesFirstPassword(t *testing.T) {
	for text, want := range map[string]string{
		"sesame\n":                          "sesame",
		"new\r\nold\n":                      "new",
		"sesame":                            "sesame",
		"\xef\xbb\xbfsesame\r\n":            "sesame",
		"\xff\xfeo\x00n\x00e\x00\n\x00":     "one",
		"":                                  "",
		"\nold\n":                           "old",
		"# rotated in May\n \n#old\nnew \n": "new",
		"#only\n":                           "",
	} {
		path := filepath.Join(t.TempDir(), "password")
		mustSucceed(t, os.WriteFile(path, []byte(text), 0o600))
		got, err := (&connection{passwordFile: path}).findPassword()
		if got != want || (err == nil) != (want != "") {
			t.Errorf("password file %q: findPassword() = %q, %v", text, got, err)
		}
		if got, err := (&connection{passwordFile: path, password: "given"}).findPassword(); got != "given" || err != nil {
			t.Errorf("--password is replaced by %q, %v", got, err)
		}
	}
	if _, err := (&connection{passwordFile: "/no/such/file"}).findPassword(); err == nil ||
		!strings.Contains(err.Error(), "/no/such/file") {
		t.Error(err)
	}
}

func TestPasswordVariablesDropCarriageReturn(t *testing.T) {
	t.Setenv("PHONONCTL_PASSWORD", "sesame\r")
	if got, err := new(connection).findPassword(); got != "sesame" || err != nil {
		t.Errorf("the password is %q, %v", got, err)
	}
	t.Setenv(redisPassword, "sesame\r")
	s, _, err := redisServer("redis://127.0.0.1:1", 1, nil)
	mustSucceed(t, err)
	c := s.Open(0, nil)
	defer c.Close()
	if got := c.Options().Password; got != "sesame" {
		t.Errorf("the password of the Redis is %q", got)
	}
}

func TestDefaultsFileFillsUnsetConnectionFlags(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, endpoint.SettingsFile)
	write := func(text string) {
		mustSucceed(t, os.WriteFile(path, []byte(text), 0o600))
	}
	write("# of prod\r\naddr = a:1,b:1\r\n\r\ncacert=/ca.crt\r\npassword-file=password\r\n")
	defer func(old string) { nodeDefaults = old }(nodeDefaults)
	password := filepath.Join(dir, "password")
	for name, tt := range map[string]struct {
		onNode bool
		given  connection
		want   string // the expected addr, cacert and passwordFile
	}{
		"on a node":            {onNode: true, given: connection{}, want: "a:1,b:1 /ca.crt " + password},
		"flag overrides file":  {onNode: true, given: connection{addr: "c:1"}, want: "c:1 /ca.crt " + password},
		"another authority":    {onNode: true, given: connection{cacert: "other.crt"}, want: " other.crt "},
		"system roots":         {onNode: true, given: connection{tls: true}, want: "  "},
		"none":                 {onNode: true, given: connection{defaults: "none"}, want: "  "},
		"not on a node":        {given: connection{}, want: "  "},
		"a client's directory": {given: connection{defaults: dir}, want: "a:1,b:1 /ca.crt " + password},
	} {
		nodeDefaults = path
		if !tt.onNode {
			nodeDefaults += ".missing"
		}
		o := tt.given
		err := o.applyDefaults()
		if got := o.addr + " " + o.cacert + " " + o.passwordFile; err != nil || got != tt.want {
			t.Errorf("%s: %q, %v; want %q", name, got, err, tt.want)
		}
	}
	if err := (&connection{defaults: t.TempDir()}).applyDefaults(); err == nil {
		t.Error("applyDefaults accepted a directory without phononctl.conf")
	}
	write("addr=a:1\npassword=hunter2\n")
	if err := (&connection{defaults: path}).applyDefaults(); err == nil ||
		!strings.Contains(err.Error(), path+":2: ") || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("an unknown name: %v", err)
	}
}
