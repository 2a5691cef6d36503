package config

import (
	"strings"
	"testing"
)

func TestAwaitingRestartOmitsWhatIsReloaded(t *testing.T) {
	for _, tt := range []struct{ key, was, is, want string }{
		{key: "max_memory", was: "1gb", is: "2gb", want: "max_memory"},
		{key: "max_memory", was: "1gb", is: "1024 MB"},
		{key: "regions", was: "east=a", is: "east=a,b"},
		{key: "resp.password", was: "a", is: "b"},
		{key: "resp.password", was: "a", want: "resp.password"},
		{key: "gossip.keys", was: "a", is: "a,b"},
		{key: "resp.tls.client_ca", was: "a", is: "b"},
		{key: "resp.tls.client_ca", is: "b", want: "resp.tls.client_ca"},
		{key: "mirror", was: "{east: {addresses: [a]}}", is: "{east: {addresses: [a], username: u, password: p}}"},
		{key: "mirror", was: "{east: {addresses: [a], tls: {enabled: false}}}", is: "{east: {addresses: [a], tls: {enabled: true}}}"},
		{key: "mirror", was: "{east: {addresses: [a]}}", is: "{east: {addresses: [b]}}", want: "mirror"},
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
