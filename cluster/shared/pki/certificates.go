package pki

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
)

// ParseCertificates returns the certificates in PEM text. Like a certificate pool, it skips everything else.
func ParseCertificates(text []byte) (list []*x509.Certificate) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
			list = append(list, cert)
		}
	}
	return list
}

// IssuedBy reports whether issuer has signed cert, even if either has expired.
func IssuedBy(cert, issuer *x509.Certificate) bool {
	return bytes.Equal(cert.RawIssuer, issuer.RawSubject) && cert.CheckSignatureFrom(issuer) == nil
}

// DescribeIssuer returns a phrase such as `the CA certificate "root"`.
func DescribeIssuer(cert *x509.Certificate) string {
	kind := "intermediate"
	if bytes.Equal(cert.RawIssuer, cert.RawSubject) {
		kind = "CA"
	}
	return fmt.Sprintf("the %s certificate %q", kind, cmp.Or(cert.Subject.CommonName, cert.Subject.String()))
}

// NameInvalidIssuer adds the CA or intermediate to a verification error that is about one. Package x509 says only
// "certificate", which readers take for the node's own.
func NameInvalidIssuer(err error) error {
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Cert.IsCA {
		return fmt.Errorf("%s is invalid: %w", DescribeIssuer(invalid.Cert), err)
	}
	return err
}
