// Package endpoint reads the two ways to name a cluster: a URL, and the client directory that "phonond init" writes.
// The Go client and phononctl share it. It is not part of the Go API: use the field URL of client.Config.
//
// A mistyped URL can have its password anywhere, so errors quote only a parameter's name or a certificate's path.
package endpoint

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"regexp"
	"strings"
)

// DefaultPort is the port of a host that has none.
const DefaultPort = "6379"

// Kind is the way in which a text names a cluster.
type Kind int

// The results of [KindOf].
const (
	KindHosts Kind = iota // HOST[:PORT], or several separated by commas
	KindURL               // perhaps mistyped; it must never be printed
	KindDirectory
)

var schemeWithTypo = regexp.MustCompile(`(?i)^\W*rediss?[:/]/`)

// KindOf classifies a text. A bare name is a host even if a directory has that name.
func KindOf(text string) Kind {
	switch {
	case strings.Contains(text, "://"):
		return KindURL
	case strings.ContainsAny(text, "@="), schemeWithTypo.MatchString(text):
		if info, err := os.Stat(text); err == nil && info.IsDir() {
			return KindDirectory
		}
		return KindURL
	case text == ".", text == "..", strings.ContainsAny(text, "/"+string(os.PathSeparator)):
		return KindDirectory
	}
	return KindHosts
}

// Trim removes the byte order mark and the white space that a file leaves around a URL or a path.
func Trim(text string) string { return strings.TrimSpace(strings.TrimPrefix(text, "\ufeff")) }

// WithPort adds the default port to a host name or IP address. It leaves other text for the client to validate.
func WithPort(addr string) string {
	if _, _, err := net.SplitHostPort(addr); err == nil {
		return addr // ParseAddr would take the port for part of an IPv6 zone
	}
	host := strings.TrimSuffix(strings.TrimPrefix(addr, "["), "]")
	if _, notIP := netip.ParseAddr(host); notIP == nil || addr != "" && !strings.ContainsAny(addr, ":[]") {
		return net.JoinHostPort(host, DefaultPort)
	}
	return addr
}

// Merge sets an empty argument to the value of a part of a URL. It fails if both are set and differ.
func Merge(argument *string, name, value, part string) error {
	switch {
	case *argument == "":
		*argument = value
	case value != "" && value != *argument:
		return Conflict(part, name)
	}
	return nil
}

// Conflict returns the error for an argument that disagrees with a part of a URL.
func Conflict(part, argument string) error {
	return fmt.Errorf("the URL's %s and %s disagree: remove one of them", part, argument)
}
