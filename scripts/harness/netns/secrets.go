package netns

import (
	"crypto/rand"
	"encoding/base64"
	"os"
	"path/filepath"
	"time"

	"phonond/cluster/identity"
	"phonond/cluster/shared/pki"
)

// Secrets are the certificates, gossip key and password that nodes require when they listen beyond loopback.
type Secrets struct {
	dir      string
	ca       *pki.Authority
	valid    pki.Validity
	Password string // the password with which clients authenticate
}

// clusterName is the name that proctest gives to the cluster. It is in the certificates.
const clusterName = "proctest"

// certValidity is how far the certificates' validity extends into the past and the future. It far exceeds a
// run, because some faults shift the clocks.
const certValidity = 30 * 24 * time.Hour

// NewSecrets creates a certificate authority, keys for gossip and a password.
func NewSecrets(dir string) (*Secrets, error) {
	s := &Secrets{
		dir:      dir,
		valid:    pki.Validity{From: time.Now().Add(-certValidity), To: time.Now().Add(certValidity)},
		Password: rand.Text(),
	}
	var err error
	s.ca, _, err = pki.Open(s.file("ca"), "torture", s.valid)
	if err != nil {
		return nil, err
	}
	gossip := make([]byte, 32)
	rand.Read(gossip)
	for name, text := range map[string]string{"gossip.keys": base64.StdEncoding.EncodeToString(gossip), "password": s.Password} {
		if err := os.WriteFile(s.file(name), []byte(text+"\n"), 0o600); err != nil {
			return nil, err
		}
	}
	return s, nil
}

func (s *Secrets) file(name string) string { return filepath.Join(s.dir, name) }

// Certify replaces a node's certificate with one that expires at end.
func (s *Secrets) Certify(region, node string, end time.Time) error {
	id := identity.Node{ClusterName: clusterName, Region: region, Node: node}
	return s.ca.Node(s.file(node), id, pki.Validity{From: s.valid.From, To: end})
}

// Flags creates a node's certificate, and returns the flags that make the node use the secrets.
func (s *Secrets) Flags(region, node string) ([]string, error) {
	if err := s.Certify(region, node, s.valid.To); err != nil {
		return nil, err
	}
	return []string{
		"--cluster-tls-cert=" + s.file(node+".crt"), "--cluster-tls-key=" + s.file(node+".key"), "--cluster-tls-ca=" + s.file("ca.crt"),
		"--gossip-keys-file=" + s.file("gossip.keys"), "--resp-password-file=" + s.file("password"),
	}, nil
}
