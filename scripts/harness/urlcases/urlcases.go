// Package urlcases checks a Go program against client/testdata/urls.json, the URLs that all clients must read alike.
package urlcases

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/cluster/shared/pki"
)

// Settings are the arguments beside a URL, or the expected result.
type Settings struct {
	Addrs          []string
	User, Password string
	DB             int
	TLS            bool
	CA, Cert, Key  string
}

// Result is what a program would connect with.
type Result struct {
	Addrs          []string
	User, Password string
	DB             int
	TLS            *tls.Config
}

// Run calls read for each case of the table at path, after [WriteFiles]. read must not connect.
func Run(t *testing.T, path string, read func(url string, given Settings) (Result, error)) {
	var table struct {
		Cases []struct {
			Settings
			URL, Error string
			Given      Settings
		}
	}
	must(t, json.Unmarshal(readFile(t, path), &table))
	if len(table.Cases) == 0 {
		t.Fatalf("%s has no cases", path)
	}
	WriteFiles(t)
	for _, c := range table.Cases {
		got, err := read(c.URL, c.Given)
		switch {
		case c.Error != "":
			if err == nil || !strings.Contains(err.Error(), c.Error) || strings.Contains(err.Error(), "s3cret") {
				t.Errorf("%q: got the error %v; want one with %q and without the password", c.URL, err, c.Error)
			}
		case err != nil || !c.Matches(t, got):
			t.Errorf("%q: got %+v, %v; want %+v", c.URL, got, err, c.Settings)
		}
	}
}

// WriteFiles changes to a temporary directory with the files that the table names.
func WriteFiles(t *testing.T) {
	t.Chdir(t.TempDir())
	ca, _, err := pki.Open("ca", "test", pki.For(time.Hour))
	must(t, err)
	must(t, ca.Client("client", "client", pki.For(time.Hour)))
	must(t, os.WriteFile("my ca.crt", readFile(t, "ca.crt"), 0o600))
	must(t, os.WriteFile("both.pem", append(readFile(t, "client.crt"), readFile(t, "client.key")...), 0o600))
}

// TLSConfig loads the files independently of the code under test. It returns nil without TLS.
func (s Settings) TLSConfig(t *testing.T) *tls.Config {
	if !s.TLS && s.CA == "" && s.Cert == "" {
		return nil
	}
	conf := &tls.Config{}
	if s.CA != "" {
		conf.RootCAs = x509.NewCertPool()
		conf.RootCAs.AppendCertsFromPEM(readFile(t, s.CA))
	}
	if s.Cert != "" {
		pair, err := tls.LoadX509KeyPair(s.Cert, cmp.Or(s.Key, s.Cert))
		must(t, err)
		conf.Certificates = []tls.Certificate{pair}
	}
	return conf
}

// Matches reports whether got has exactly these settings.
func (s Settings) Matches(t *testing.T, got Result) bool {
	if !slices.Equal(got.Addrs, s.Addrs) || got.User != s.User || got.Password != s.Password || got.DB != s.DB {
		return false
	}
	want := s.TLSConfig(t)
	if want == nil || got.TLS == nil {
		return want == got.TLS
	}
	sameChain := func(a, b tls.Certificate) bool { return reflect.DeepEqual(a.Certificate, b.Certificate) }
	return !got.TLS.InsecureSkipVerify && got.TLS.RootCAs.Equal(want.RootCAs) &&
		slices.EqualFunc(got.TLS.Certificates, want.Certificates, sameChain)
}

func readFile(t *testing.T, path string) []byte {
	t.Helper()
	data, err := os.ReadFile(path)
	must(t, err)
	return data
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
