package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestDefaultsFileFillsUnsetConnectionFlags(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, defaultsFile)
	write := func(text string) {
		mustSucceed(t, os.WriteFile(path, []byte(text), 0o600))
	}
	write("# of prod\r\naddr = a:1,b:1\r\n\r\ncacert=/ca.crt\r\npassword-file=password\r\n")
	defer func(old string) { nodeDefaults = old }(nodeDefaults)
	password := filepath.Join(dir, "password")
	for name, tt := range map[string]struct {
		onNode bool
		given  connection
		want   string // addr, cacert and passwordFile
	}{
		"on a node":            {true, connection{}, "a:1,b:1 /ca.crt " + password},
		"flag overrides file":  {true, connection{addr: "c:1"}, "c:1 /ca.crt " + password},
		"another authority":    {true, connection{cacert: "other.crt"}, " other.crt "},
		"system roots":         {true, connection{tls: true}, "  "},
		"none":                 {true, connection{defaults: "none"}, "  "},
		"not on a node":        {false, connection{}, "  "},
		"a client's directory": {false, connection{defaults: dir}, "a:1,b:1 /ca.crt " + password},
	} {
		if nodeDefaults = path; !tt.onNode {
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
	if err := (&connection{defaults: path}).applyDefaults(); err == nil || !strings.Contains(err.Error(), path+":2: ") || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("an unknown name: %v", err)
	}
}
