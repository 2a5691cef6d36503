package config

import (
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

// twoRegions is a valid file for a node in east.
const twoRegions = `
region: east
data_dir: /data
regions:
  east: [127.0.0.1, h2]
  west: [h3, h4]
`

func TestNodeUsesMirrorSettingsOfItsOwnRegion(t *testing.T) {
	password := writeFile(t, filepath.Join(t.TempDir(), "password"), "hunter2\n", 0o600)
	c, err := loadText(t, twoRegions+`
mirror:
  east:
    addresses: [10.0.0.5, "[::1]:7000"]
    username: mirror
    password_file: `+password+`
    databases: {1: 0, 2: 5}
    exclude: ["*.tmp", "a,b.*"]
    prefix: "live[*]:"
    rate_limit: 5000
  west:
    addresses: [redis.west]
    password_file: /only/in/west
`)
	if err != nil {
		t.Fatal(err)
	}
	m, conf, err := c.OwnMirror()
	want := &Mirror{
		Addresses:    []string{"10.0.0.5:6379", "[::1]:7000"},
		Username:     "mirror",
		Password:     "hunter2",
		PasswordFile: password,
		Databases:    map[int]int{1: 0, 2: 5},
		Include:      []string{"*"},
		Exclude:      []string{"*.tmp", "a,b.*"},
		Prefix:       "live[*]:",
		RateLimit:    5000,
	}
	if err != nil || conf != nil || !reflect.DeepEqual(m, want) {
		t.Errorf("got %+v, %v, %v, want %+v", m, conf, err, want)
	}
	if none, _, err := valid(t, func(*Config) {}).OwnMirror(); none != nil || err != nil {
		t.Errorf("without a mirror: %v, %v", none, err)
	}
}

// Every error in the file or flag is reported with its region and setting.
func TestLoadRejectsInvalidMirrorSettings(t *testing.T) {
	dir := t.TempDir()
	open := writeFile(t, filepath.Join(dir, "open"), "hunter2", 0o644)
	closed := writeFile(t, filepath.Join(dir, "closed"), "hunter2", 0o600)
	for _, tt := range []struct{ mirror, wantText string }{
		{"{south: {addresses: [h]}}", "mirror.south: south is not one of the regions that own keys: [east west]"},
		{"{east: {}}", "mirror.east.addresses: is not set"},
		{"{east: }", "mirror.east: settings were expected here"},
		{"{west: {addresses: []}}", "mirror.west.addresses: is not set"},
		{"[h1]", "mirror: a mapping was expected"},
		{"{east: {addresses: [h], adresses: [h]}}", "mirror.east.adresses: there is no such setting; perhaps addresses"},
		{"{east: {addresses: [h], tls: {keys: x}}}", "mirror.east.tls.keys: there is no such setting; perhaps tls.key"},
		{"{east: {addresses: [h], addresses: [i]}}", "mirror.east.addresses: is set twice"},
		{"{west: {addresses: [h]}, west: {addresses: [i]}}", "mirror: region west is listed twice"},
		{"{east: {addresses: ['h:x']}}", "mirror.east.addresses: \"h:x\": the port must be"},
		{"{east: {addresses: ['redis://u:hunter2@h:6379']}}", "mirror.east.addresses: has a URL"},
		{"{east: {addresses: ['127.0.0.1:6379']}}", "mirror.east.addresses: 127.0.0.1:6379 is this node's own client address"},
		{"{east: {addresses: [h], databases: {1: 0, 2: 0}}}", "mirror.east.databases: 1 and 2 both map to 0"},
		{"{east: {addresses: [h], databases: {1: 0, 1: 2}}}", "mirror.east.databases: database 1 is listed twice"},
		{"{east: {addresses: [h], databases: {16: 0}}}", "mirror.east.databases: there is no database 16 in the cluster, only 0 to 15"},
		{"{east: {addresses: [h], databases: {1: -1}}}", "mirror.east.databases: there is no database -1 in a Redis"},
		{"{east: {addresses: [h], databases: {one: 1}}}", `mirror.east.databases: "one" is not the number of a database`},
		{"{east: {addresses: [h], databases: 3}}", `mirror.east.databases: "3" is not NUMBER=NUMBER`},
		{"{east: {addresses: [h], include: []}}", "mirror.east.include: is empty"},
		{"{east: {addresses: [h], include: ['']}}", "mirror.east.include: has an empty item"},
		{"{east: {addresses: [h], include: ['User.[0-9']}}", `mirror.east.include: "User.[0-9" has an unterminated bracket or escape at "[0-9"`},
		{"{east: {addresses: [h], exclude: ['User.\\']}}", "mirror.east.exclude: "},
		{"{east: {addresses: [h], rate_limit: -1}}", "mirror.east.rate_limit: -1 is out of range"},
		{"{east: {addresses: [h], username: u}}", "mirror.east.username: needs password"},
		{"{east: {addresses: [h], tls: {enabled: maybe}}}", `mirror.east.tls.enabled: "maybe" is not true or false`},
		{"{east: {addresses: [h], tls: {ca: f}}}", "mirror.east.tls.enabled: is not true, but"},
		{"{east: {addresses: [h], tls: {enabled: true, cert: f}}}", "mirror.east.tls: is incomplete"},
		{"{east: {addresses: [h], password_file: " + open + "}}", "mirror.east.password_file: " + open + " is world-accessible"},
		{
			"{west: {addresses: [h], password: hunter2, password_file: " + closed + "}}",
			"mirror.west.password_file: conflicts with mirror.west.password: set only one",
		},
		{"{east: {addresses: [h], password:hunter2}}", "mirror.east.password: write a space between the colon and the value"},
		{"{east: {addresses: [h], password: *hunter2}}", "anchors are not supported: quote a value that starts with * or &"},
		{"{east: {addresses: [h], password: [hunter2]}}", "mirror.east.password: YAML does not parse this as a string"},
	} {
		_, inFile := loadText(t, twoRegions+"mirror: "+tt.mirror)
		_, byFlag := loadText(t, twoRegions, "--mirror", tt.mirror)
		for where, err := range map[string]error{"file": inFile, "flag": byFlag} {
			switch {
			case err == nil || !strings.Contains(err.Error(), tt.wantText):
				t.Errorf("%s: %s: got %v, want an error containing %q", where, tt.mirror, err, tt.wantText)
			case strings.Contains(err.Error(), "hunter2"):
				t.Errorf("%s: %s: a password is printed: %v", where, tt.mirror, err)
			}
		}
	}
	_, err := loadText(t, twoRegions+`mirror:
  east:
    adresses: [h]
    rate_limit: many
  west:
    include: [""]
`)
	for _, wantText := range []string{
		"p.yaml:9: mirror.east.adresses: there is no such setting",
		`p.yaml:10: mirror.east.rate_limit: "many" is not a number`,
		"\nmirror.east.addresses: is not set",
		"p.yaml:12: mirror.west.include: has an empty item",
	} {
		if err == nil || !strings.Contains(err.Error(), wantText) {
			t.Errorf("%q is missing in:\n%v", wantText, err)
		}
	}
}

func TestMirrorsSharingARedisMustNotOverlap(t *testing.T) {
	for _, tt := range []struct {
		east, west string
		clash      bool
	}{
		{"addresses: [h]", "addresses: [h]", false},
		{"addresses: [h]", "addresses: ['h:6380'], prefix: 'w:'", false},
		{"addresses: [h], prefix: 'e:'", "addresses: [h], prefix: 'w:'", false},
		{"addresses: [h], databases: {1: 0}", "addresses: [h], databases: {1: 1}", false},
		{"addresses: [h]", "addresses: [i, 'h:6379'], prefix: 'w:'", true},
		{"addresses: [h], prefix: 'e:w:'", "addresses: [h], prefix: 'e:'", true},
		{"addresses: [h]", "addresses: [h], databases: {1: 0}", true},
		{"addresses: [h]", "addresses: [h], include: ['User.*']", true},
		{"addresses: [h]", "addresses: [h], exclude: ['User.*']", true},
	} {
		_, err := loadText(t, twoRegions, "--mirror", "{east: {"+tt.east+"}, west: {"+tt.west+"}}")
		if (err != nil) != tt.clash || err != nil && !strings.Contains(err.Error(), "mirror.west.prefix: the mirror of east is in the same Redis") {
			t.Errorf("mirrors %q and %q: Load returned %v", tt.east, tt.west, err)
		}
	}
}

// Formatting and reparsing preserves everything but the password.
func TestMirrorSettingsRoundTripAsText(t *testing.T) {
	text := `{east: {addresses: [h1, 'h2:7000'], tls: {enabled: true}, databases: {1: 0, 2: 1}, prefix: '"<é>'}, west: {addresses: [h3]}}`
	c, err := loadText(t, twoRegions, "--mirror", text)
	if err != nil {
		t.Fatal(err)
	}
	again, err := loadText(t, twoRegions, "--mirror", mirrors(&c.Mirror).String())
	if err != nil || !reflect.DeepEqual(again.Mirror, c.Mirror) || len(c.Mirror) != 2 {
		t.Errorf("%+v round-trips to %+v, %v", c.Mirror, again.Mirror, err)
	}
	m := c.Mirror["east"]
	m.Password = "hunter2"
	c.Mirror["east"] = m
	if s := mirrors(&c.Mirror).String() + fmt.Sprintf("%v %+v %#v", c, *c, *c); strings.Contains(s, "hunter2") {
		t.Errorf("a password is printed: %s", s)
	}
}

func TestMirrorPasswordWithoutTLSWarns(t *testing.T) {
	for mirror, wantText := range map[string]string{
		"{west: {addresses: ['127.0.0.1:1', h1], password: hunter2}}": "mirror.west has a password, " +
			"which crosses the network to h1:6379 in the clear",
		"{west: {addresses: [h1], password_file: /only/in/west}}":                           "in the clear",
		"{west: {addresses: [h1], password: hunter2, tls: {enabled: true}}}":                "",
		"{west: {addresses: ['127.0.0.1:1', 'localhost:2', '[::1]:3'], password: hunter2}}": "",
		"{west: {addresses: [h1]}}":                                                         "",
	} {
		c, err := loadText(t, twoRegions, "--mirror", mirror)
		if err != nil {
			t.Fatal(err)
		}
		got := strings.Join(c.Warnings(), "\n")
		if (got == "") != (wantText == "") || !strings.Contains(got, wantText) || strings.Contains(got, "hunter2") {
			t.Errorf("%s: %q, want %q", mirror, got, wantText)
		}
	}
}

func TestMirrorSettingsLoadTLSFiles(t *testing.T) {
	ca := newAuthority(t)
	cert, key := ca.sign(t, "", nil)
	c := Default()
	c.Region = "east"
	c.Mirror = Mirrors{"east": {
		Addresses: []string{"h"},
		TLS:       MirrorTLS{Enabled: true, CA: ca.write(t), Cert: cert, Key: key, ServerName: "redis"},
	}}
	_, conf, err := c.OwnMirror()
	if err != nil || conf.ServerName != "redis" || len(conf.Certificates) != 1 || conf.RootCAs == nil {
		t.Errorf("OwnMirror TLS config = %+v, %v", conf, err)
	}
	for wantText, files := range map[string]MirrorTLS{
		"mirror.east.tls.ca: " + key + " holds no certificate": {Enabled: true, CA: key},
		"mirror.east.tls: open /none":                          {Enabled: true, Cert: "/none", Key: key},
	} {
		c.Mirror["east"] = Mirror{Addresses: []string{"h"}, TLS: files}
		if _, _, err := c.OwnMirror(); err == nil || !strings.Contains(err.Error(), wantText) {
			t.Errorf("got %v, want an error containing %q", err, wantText)
		}
		if err := c.checkFiles(); err == nil || !strings.Contains(err.Error(), wantText) {
			t.Errorf("phonond config check: got %v, want an error containing %q", err, wantText)
		}
	}
}

func TestMirrorFilesExpandTheHomeDirectory(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	c, err := loadText(t, twoRegions+`
mirror:
  west:
    addresses: [redis.west]
    password_file: ~/password
    tls: {enabled: true, ca: ~/ca, cert: ~/cert, key: ~/key}
`)
	if err != nil {
		t.Fatal(err)
	}
	m := c.Mirror["west"]
	files := map[string]string{"password": m.PasswordFile, "ca": m.TLS.CA, "cert": m.TLS.Cert, "key": m.TLS.Key}
	for name, got := range files {
		if want := filepath.Join(home, name); got != want {
			t.Errorf("%s = %q, want %q", name, got, want)
		}
	}
}

func TestMirrorTellsDeclinedTLSFromUnset(t *testing.T) {
	for text, want := range map[string]MirrorTLS{
		"{east: {addresses: [h]}}":                        {},
		"{east: {addresses: [h], tls: {enabled: false}}}": {declined: true},
		"{east: {addresses: [h], tls: {enabled: true}}}":  {Enabled: true},
	} {
		var ms Mirrors
		v := mirrors(&ms)
		for range 2 { // the second time from its own text
			if err := errors.Join(v.Set(text), v.check()); err != nil || ms["east"].TLS != want {
				t.Errorf("%s: %+v, %v; want %+v", text, ms["east"].TLS, err, want)
			}
			text = v.String()
		}
	}
}
