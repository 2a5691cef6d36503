package client

import (
	"crypto/tls"
	"errors"
	"os"
	"strings"
	"testing"

	"phonond/scripts/harness/urlcases"
)

// connectionOf returns what a client would connect with.
func connectionOf(cfg Config) (urlcases.Result, error) {
	c, err := New(cfg)
	if err != nil {
		return urlcases.Result{}, err
	}
	defer c.Close()
	o := c.options
	return urlcases.Result{Addrs: c.dialer.addrs, User: o.Username, Password: o.Password, DB: o.DB, TLS: c.dialer.tls}, nil
}

func TestURLsOfTheSharedTable(t *testing.T) {
	urlcases.Run(t, "testdata/urls.json", func(url string, s urlcases.Settings) (urlcases.Result, error) {
		return connectionOf(Config{URL: url, Username: s.User, Password: s.Password, DB: s.DB, TLS: s.TLSConfig(t)})
	})
}

func expectConfigError(t *testing.T, cfg Config, want string) {
	t.Helper()
	_, err := connectionOf(cfg)
	if !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "s3cret") {
		t.Errorf("%+v: got %v; want an error with %q and without the password", cfg, err, want)
	}
}

func TestURLRejectsMisplacedAndConflictingFields(t *testing.T) {
	urlcases.WriteFiles(t)
	const url = "rediss://:s3cret@a"
	for _, addr := range []string{url, "redis://s3cret@a", "ann:s3cret@a", "./client"} {
		expectConfigError(t, Config{Addrs: []string{addr}}, "Config.URL")
		expectConfigError(t, Config{Regions: map[string][]string{"east": {addr}}}, "Config.URL")
	}
	otherCert := urlcases.Settings{Cert: "ca.crt", Key: "ca.key"}.TLSConfig(t)
	for want, cfg := range map[string]Config{
		"Config.Addrs":       {URL: url, Addrs: []string{"b:1"}},
		"Config.Regions":     {URL: url, Regions: map[string][]string{"east": {"b:1"}}},
		"has no regions":     {URL: url, Region: "east"},
		"InsecureSkipVerify": {URL: url, TLS: &tls.Config{InsecureSkipVerify: true}},
		"ssl_certfile":       {URL: url + "?ssl_certfile=both.pem", TLS: otherCert},
		"scheme":             {URL: "redis:/a?password=s3cret"},
		"./client":           {URL: "client"},
		"phonond init":       {URL: "./missing"},
	} {
		expectConfigError(t, cfg, want)
	}
}

func TestURLMayBeAClientDirectory(t *testing.T) {
	urlcases.WriteFiles(t)
	const dir = "app@prod"
	write := func(name, text string) {
		if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(dir+"/"+name, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	want := urlcases.Settings{Addrs: []string{"c:1"}, User: "bob", Password: "own", DB: 2, CA: "ca.crt", Cert: "both.pem"}
	expect := func(cfg Config) {
		t.Helper()
		if got, err := connectionOf(cfg); err != nil || !want.Matches(t, got) || got.TLS.ServerName != "node" {
			t.Errorf("got %+v, %v; want %+v", got, err, want)
		}
	}
	write("phononctl.conf", "\ufeffaddr=a, b:1\r\nuser=ann\r\npassword-file=password\r\n"+
		"cacert=../ca.crt\r\ncert=../client.crt\r\nkey=../client.key\r\nsni=node\r\n")
	expectConfigError(t, Config{URL: dir}, "password-file")
	given := &tls.Config{}
	expect(Config{URL: dir, Addrs: want.Addrs, Username: "bob", Password: "own", DB: 2, TLS: given})
	if given.RootCAs != nil {
		t.Error("New changed the caller's TLS configuration")
	}

	write("password", "\ufeff# rotated in May\r\ns3cret\r\nold\r\n")
	want.Addrs, want.User, want.Password, want.DB = []string{"a:6379", "b:1"}, "ann", "s3cret", 0
	expect(Config{URL: dir + "\r\n"})
	write("hosts.json", "\ufeff"+`{"east": ["e:1"], "west": ["w"]}`)
	want.Addrs = []string{"w:6379", "e:1"}
	expect(Config{URL: dir, Region: "west"})

	write("hosts.json", `["e:1"]`)
	expectConfigError(t, Config{URL: dir}, "hosts.json")
	write("phononctl.conf", "addr=redis://:s3cret@a\n")
	expectConfigError(t, Config{URL: dir}, "phononctl.conf:1")
}
