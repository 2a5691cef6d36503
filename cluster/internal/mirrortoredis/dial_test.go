package mirrortoredis

import (
	"errors"
	"strings"
	"testing"

	"phonond/client/clienttest"
)

func TestServerThatIsNotStandaloneIsRefused(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		info any
		want string
	}{
		{"redis_mode:cluster\r\n", "Redis Cluster"},
		{"server_mode:cluster\r\n", "Redis Cluster"},
		{clienttest.Error("NOPERM no permission for INFO"), "Redis Cluster"},
		{"redis_mode:sentinel\r\n", "Sentinel"},
		{"server_mode:sentinel\r\n", "Sentinel"},
	} {
		server := clienttest.Start(t, map[string]any{"INFO": tt.info, "EXISTS": clienttest.Error("CROSSSLOT two slots")})
		_, err := dialTo(t.Context(), &Target{}, server.Addr, "cursor")
		if !errors.Is(err, errRefused) || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("INFO %q: error = %v, want a refusal with %q", tt.info, err, tt.want)
		}
	}
}

func TestPlaintextGoesOnlyToPrivateAddresses(t *testing.T) {
	t.Parallel()
	for addr, private := range map[string]bool{
		"127.0.0.1:6379":            true,
		"[::1]:6379":                true,
		"0.0.0.0:6379":              true,
		"10.0.0.5:6379":             true,
		"[::ffff:192.168.0.5]:6379": true,
		"100.64.0.5:6379":           true,
		"[fd00::5]:6379":            true,
		"[fe80::5%eth0]:6379":       true,
		"203.0.113.5:6379":          false,
		"[::ffff:203.0.113.5]:6379": false,
		"[2001:db8::5]:6379":        false,
		"unresolved":                false,
	} {
		if err := new(Target).checkPlaintext(addr); (err == nil) != private || err != nil && !errors.Is(err, errRefused) {
			t.Errorf("%s: error = %v, want it to count as private: %t", addr, err, private)
		}
		if err := (&Target{PublicPlaintext: true}).checkPlaintext(addr); err != nil {
			t.Errorf("%s with tls.enabled set to false: %v", addr, err)
		}
	}
}

func TestRenewalAllowsAndForbidsPublicPlaintext(t *testing.T) {
	t.Parallel()
	m := new(mirror)
	for _, allowed := range []bool{true, false} {
		m.cfg.Target.PublicPlaintext = !allowed
		m.Renew(&Target{PublicPlaintext: allowed})
		if err := m.target().checkPlaintext("203.0.113.5:6379"); (err == nil) != allowed {
			t.Errorf("error = %v, want plaintext to be allowed: %t", err, allowed)
		}
	}
}
