package endpoint

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"

	"phonond/cluster/shared/input"
)

// TLSFiles has the paths of the trusted CAs, the client certificate and its key. Without Key, the key is in Cert.
type TLSFiles struct{ CA, Cert, Key string }

// Load returns a configuration with the files that are set. Errors refer to each file by its field in names.
func (f TLSFiles) Load(names TLSFiles) (*tls.Config, error) {
	conf := &tls.Config{MinVersion: tls.VersionTLS12}
	if f.CA != "" {
		pem, err := readText(f.CA)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", names.CA, err)
		}
		conf.RootCAs = x509.NewCertPool()
		if !conf.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("%s: %s holds no certificate", names.CA, f.CA)
		}
	}
	switch {
	case f.Cert != "":
		pair, err := f.keyPair()
		if err != nil {
			return nil, fmt.Errorf("%s, %s: %w", names.Cert, names.Key, err)
		}
		conf.Certificates = []tls.Certificate{pair}
	case f.Key != "":
		return nil, fmt.Errorf("%s needs a certificate: add %s", names.Key, names.Cert)
	}
	return conf, nil
}

func (f TLSFiles) keyPair() (tls.Certificate, error) {
	cert, err := readText(f.Cert)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := readText(cmp.Or(f.Key, f.Cert))
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}

func readText(path string) ([]byte, error) {
	data, err := os.ReadFile(path)
	return input.Text(data), err
}
