package config

import (
	"strings"
	"testing"
)

func TestAwaitingRestartOmitsWhatIsReloaded(t *testing.T) {
	for _, tt := range []struct{ key, was, is, want string }{
		{"max_memory", "1gb", "2gb", "max_memory"},
		{"max_memory", "1gb", "1024 MB", ""},
		{"regions", "east=a", "east=a,b", ""},
		{"resp.password", "a", "b", ""},
		{"resp.password", "a", "", "resp.password"},
		{"gossip.keys", "a", "a,b", ""},
		{"resp.tls.client_ca", "a", "b", ""},
		{"resp.tls.client_ca", "", "b", "resp.tls.client_ca"},
		{"mirror", "{east: {addresses: [a]}}", "{east: {addresses: [a], username: u, password: p}}", ""},
		{"mirror", "{east: {addresses: [a]}}", "{east: {addresses: [b]}}", "mirror"},
	} {
		with := func(text string) *Config {
			c := Default()
			if err := tableOf(c.settings())[tt.key].value.Set(text); err != nil {
				t.Fatal(err)
			}
			return c
		}
		if got := strings.Join(with(tt.was).AwaitingRestart(with(tt.is)), " "); got != tt.want {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}
