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
