package config

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

const year = 365 * 24 * time.Hour

// certify returns a CA with the key of a that ends after the given time. Without a parent, it is self-signed.
func (a authority) certify(t *testing.T, name string, left time.Duration, parent *authority) *authority {
	t.Helper()
	a.cert = &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-year), NotAfter: time.Now().Add(left),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	if parent == nil {
		parent = &a
	}
	der, err := x509.CreateCertificate(rand.Reader, a.cert, parent.cert, &a.key.PublicKey, parent.key)
	if err == nil {
		a.cert, err = x509.ParseCertificate(der)
	}
	if err != nil {
		t.Fatal(err)
	}
	return &a
}

func TestCheckNamesTheCAThatExpires(t *testing.T) {
	const soon, past = 100 * time.Hour, -time.Hour
	type cas = []*authority
	root, other := newAuthority(t).certify(t, "root", year, nil), newAuthority(t).certify(t, "other", past, nil)
	ending, ended := root.certify(t, "root", soon, nil), root.certify(t, "root", past, nil)
	middle := newAuthority(t).certify(t, "middle", year, root)
	for name, tt := range map[string]struct {
		chain, roots cas
		want         []string // the start of each line about expiry
	}{
		"valid": {
			chain: cas{middle},
			roots: cas{root},
		},
		"renewed CA": {
			chain: cas{middle},
			roots: cas{ended, root, ending},
		},
		"unrelated CA": {
			chain: cas{middle},
			roots: cas{other, root},
			want:  []string{`resp.tls.client_ca: the CA certificate "other" expired on`},
		},
		"expiring CA": {
			chain: cas{middle},
			roots: cas{ending},
			want: []string{
				`cluster.tls.ca: the CA certificate "root" expires in 4 days`, `resp.tls.client_ca: the CA certificate "root" expires in 4 days`},
		},
		"expiring intermediate": {
			chain: cas{middle.certify(t, "middle", soon, root)},
			roots: cas{root},
			want: []string{
				`cluster.tls.cert: the intermediate certificate "middle" expires in 4 days`,
				`resp.tls.cert: the intermediate certificate "middle" expires in 4 days`,
			},
		},
		"expired CA": {
			chain: cas{middle},
			roots: cas{ended},
			want:  []string{`cluster.tls.ca: ca.crt: the CA certificate "root" expired on`},
		},
		"expired intermediate": {
			chain: cas{middle.certify(t, "middle", past, root)},
			roots: cas{root},
			want:  []string{`cluster.tls.cert: node.crt: the intermediate certificate "middle" expired on`},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			bundle := func(file string, text []byte, list cas) {
				for _, ca := range list {
					text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.cert.Raw})...)
				}
				writeFile(t, file, string(text), 0o644)
			}
			cert, key := middle.sign(t, "phonond://phonond/east/n1", nil)
			leaf, err := os.ReadFile(cert)
			if err != nil {
				t.Fatal(err)
			}
			bundle("node.crt", leaf, tt.chain)
			bundle("ca.crt", nil, tt.roots)
			file := writeFile(t, filepath.Join(t.TempDir(), "p.yaml"), minimal+"\nnode: n1\ncluster.tls: {cert: node.crt, key: "+key+", ca: ca.crt}\n"+
				"resp.tls: {cert: node.crt, key: "+key+", client_ca: ca.crt}\n", 0o644)
			got, err := Check([]string{"--config", file}, nil, nil)
			got = slices.DeleteFunc(got, func(w string) bool { return !strings.Contains(w, "expire") })
			if err != nil {
				got = []string{err.Error()}
			}
			if !slices.EqualFunc(got, tt.want, strings.HasPrefix) {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}
