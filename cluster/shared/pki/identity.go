package pki

import (
	"crypto/x509"
	"errors"
	"fmt"
	"strings"

	"phonond/cluster/identity"
)

// ErrIdentity is returned when a certificate does not name the expected node.
var ErrIdentity = errors.New("identity does not match the certificate")

// MaxName is the maximum length of a node id, region, group or cluster name, in bytes.
const MaxName = 64

// ValidName reports whether s is a valid node id, region, group or cluster name: 1 to MaxName letters, digits,
// dots, dashes and underscores. Such names are safe in certificate URIs, file names and log lines.
func ValidName(s string) bool {
	if s == "" || len(s) > MaxName || s == "." || s == ".." {
		return false
	}
	for _, c := range []byte(s) {
		letter := c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z'
		digit := c >= '0' && c <= '9'
		punctuation := c == '.' || c == '-' || c == '_'
		if !letter && !digit && !punctuation {
			return false
		}
	}
	return true
}

// IdentityFromCert returns the identity in a certificate, which must contain exactly one, in the canonical form of
// [identity.Node.URI]. Errors wrap ErrIdentity.
func IdentityFromCert(cert *x509.Certificate) (identity.Node, error) {
	var id identity.Node
	for _, uri := range cert.URIs {
		if uri.Scheme != "phonond" {
			continue
		}
		if id.Node != "" {
			return id, fmt.Errorf("%w: the certificate names two nodes", ErrIdentity)
		}
		region, node, _ := strings.Cut(strings.TrimPrefix(uri.Path, "/"), "/")
		id = identity.Node{ClusterName: uri.Host, Region: region, Node: node}
		valid := ValidName(id.ClusterName) && ValidName(id.Region) && ValidName(id.Node)
		if !valid || id.URI().String() != uri.String() {
			return id, fmt.Errorf("%w: %q is not phonond://cluster/region/node", ErrIdentity, uri)
		}
	}
	if id.Node == "" {
		return id, fmt.Errorf("%w: the certificate names no node", ErrIdentity)
	}
	return id, nil
}
