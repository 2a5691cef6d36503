package sentinel

import (
	"fmt"
	"strings"
	"testing"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/rebalance"
)

func TestFailoverReportsUnknownOutcome(t *testing.T) {
	conf := config.Default()
	s := New(Config{
		Settings:   conf,
		Leadership: failoverFunc(func(string) error { return fmt.Errorf("%w: no successor yet", rebalance.ErrUnknownOutcome) }),
	})
	if got := s.failover(nil, &master{}); !strings.HasPrefix(got.Str, "TIMEOUT ") {
		t.Errorf("reply = %+v", got)
	}
}

// With client certificates, the default user may have no password, and only the handshake keeps strangers out.
func TestFailoverDoesNotBypassClientCertificates(t *testing.T) {
	conf := config.Default()
	conf.RESP.TLS.ClientCA, conf.Sentinel.TLS = "ca.crt", config.Off
	s := New(Config{Settings: conf, Leadership: failoverFunc(func(string) error { t.Fatal("leadership was transferred"); return nil })})
	if got := s.failover(nil, &master{}); !strings.HasPrefix(got.Str, "NOPERM ") {
		t.Errorf("reply = %+v", got)
	}
}

type failoverFunc func(group string) error

func (f failoverFunc) Failover(group string) error { return f(group) }
