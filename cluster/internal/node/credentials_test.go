package node

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"strings"
	"testing"

	"phonond/cluster/config"
)

func TestSecretsCanBeReplacedButNotTurnedOnOrOff(t *testing.T) {
	all := func(password config.Secret) *secrets {
		return &secrets{
			nodes: &tls.Config{}, clients: &tls.Config{ClientCAs: x509.NewCertPool()},
			resp: &config.RESP{Password: password}, gossipKeys: [][]byte{[]byte(password)},
		}
	}
	var c credentials
	c.Store(all("old"))
	if err := c.checkRenewal(all("new")); err != nil {
		t.Errorf("replacing every secret: %v", err)
	}
	for setting, turnOff := range map[string]func(*secrets){
		"cluster.tls":        func(s *secrets) { s.nodes = nil },
		"resp.tls":           func(s *secrets) { s.clients = nil },
		"resp.tls.client_ca": func(s *secrets) { s.clients.ClientCAs = nil },
		"gossip.keys":        func(s *secrets) { s.gossipKeys = nil },
		"resp.password":      func(s *secrets) { s.resp.Password = "" },
	} {
		on, off := all("old"), all("old")
		turnOff(off)
		for _, change := range [][2]*secrets{{on, off}, {off, on}} {
			c.Store(change[0])
			if err := c.checkRenewal(change[1]); !errors.Is(err, errNeedsRestart) || !strings.HasPrefix(err.Error(), setting+" ") {
				t.Errorf("switching %s: %v, want an error that names it", setting, err)
			}
		}
	}
}

func TestClientPortUsesTheLatestCertificate(t *testing.T) {
	var c credentials
	c.Store(&secrets{clients: &tls.Config{}})
	port, renewed := c.clientTLS(), &tls.Config{}
	c.Store(&secrets{clients: renewed})
	if got, _ := port.GetConfigForClient(nil); got != renewed {
		t.Error("a new connection gets the old configuration")
	}
}
