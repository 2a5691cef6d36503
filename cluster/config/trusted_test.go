package config

import (
	"strings"
	"testing"
)

func TestNetworksAreNormalizedOrRefused(t *testing.T) {
	for text, want := range map[Networks]string{
		"10.2.0.0/16, 10.1.0.0/16 10.2.0.0/16,\r\n": "10.1.0.0/16 10.2.0.0/16",
		"FD00::/8,10.0.0.7,::1":                     "10.0.0.7/32 ::1/128 fd00::/8",
		"::ffff:10.1.0.0/112,::ffff:10.2.0.1":       "10.1.0.0/16 10.2.0.1/32",
		"0.0.0.0/1,8000::/1":                        "0.0.0.0/1 8000::/1",
		"::ffff:10.1.0.0/16":                        `"::ffff:10.1.0.0/16" is not a network`,
		"10.1/16":                                   `"10.1/16" is not a network`,
		"10.0.0.0/33":                               `"10.0.0.0/33" is not a network`,
		"0.0.0.0":                                   `"0.0.0.0" is not a network`,
		"10.1.0.7/3":                                "10.1.0.7/3 has host bits set",
		"10.0.0.0/8,0.0.0.0/0":                      "covers every address",
		"::/0":                                      "covers every address",
		"::ffff:0:0/96":                             "covers every address",
		"192.0.0.0/2,0.0.0.0/8,0.0.0.0/1,128.0.0.0/2":   "covers every address",
		Networks(strings.Repeat("::1,", maxNetworks+1)): "lists 1025 networks",
	} {
		_, err := text.parse()
		if got := strings.Join(text.Strings(), " "); got != want && (err == nil || !strings.HasPrefix(err.Error(), want)) {
			t.Errorf("%.60q gives %q, %v; want %q", text, got, err, want)
		}
	}
}

func TestConfigCheckShowsOrRefusesTheTrustedPort(t *testing.T) {
	t.Chdir(t.TempDir())
	const listen, networks = "trusted_listen: ':6380', ", "trusted_networks: [10.2.0.0/16, 10.1.0.7], "
	for _, tt := range []struct {
		resp, want string
		code       int
	}{
		{listen + networks, "the trusted port :6380 serves 10.1.0.7/32, 10.2.0.0/16 without a password or TLS\nOK", 0},
		{listen + networks + "trusted_user: default", "can administer the cluster", 0},
		{networks + "trusted_listen: '127.0.0.1:6380'", "other machines cannot reach", 0},
		{listen, "resp.trusted_networks: is not set", 1},
		{networks, "resp.trusted_listen: is not set", 1},
		{"trusted_user: workers", "resp.trusted_user: needs", 1},
		{listen + "trusted_networks: 0.0.0.0/0", "resp.trusted_networks: covers every address", 1},
		{listen + networks + "trusted_user: trusted network", "resp.trusted_user: Usernames can't contain spaces", 1},
		{networks + "trusted_listen: ':6379'", "is taken by resp.listen", 1},
	} {
		writeFile(t, "node.yaml", "region: east\nregions: {east: [127.0.0.1]}\ndata_dir: data\nresp: {"+tt.resp+"}\n", 0o600)
		var out strings.Builder
		code := report(t, "--config node.yaml", &out, &out)
		if code != tt.code || !strings.Contains(out.String(), tt.want) {
			t.Errorf("%s gives %d, %q; want %d, %q", tt.resp, code, out.String(), tt.code, tt.want)
		}
	}
}
