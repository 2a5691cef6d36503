package endpoint

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"phonond/cluster/shared/input"
)

const maxDB = 15

// URL is a parsed redis:// or rediss:// URL.
type URL struct {
	Addrs          []string // each as host:port
	User, Password string
	DB             int
	HasDB          bool // distinguishes /0 from no database
	TLS            bool
	Files          TLSFiles
}

// Parameters are the names that the files have in a URL.
var Parameters = TLSFiles{CA: "ssl_ca_certs", Cert: "ssl_certfile", Key: "ssl_keyfile"}

// ParseURL parses a URL without opening its files. Package net/url cannot do that: it rejects lists of hosts, and its
// errors quote the password.
func ParseURL(text string) (URL, error) {
	scheme, rest, found := strings.Cut(Trim(text), "://")
	scheme = strings.ToLower(scheme)
	if !found || scheme != "redis" && scheme != "rediss" {
		return URL{}, errors.New("the URL's scheme must be redis://, or rediss:// for TLS; " +
			"a client directory must exist and be written as a path, such as ./client")
	}
	authority, tail := rest, ""
	if i := strings.IndexAny(rest, "/?#"); i >= 0 {
		authority, tail = rest[:i], rest[i:]
	}
	switch {
	case strings.Contains(rest, "://"):
		return URL{}, errors.New("the URL must have one scheme: list hosts as in redis://a:6379,b:6379")
	case strings.Contains(tail, "@"):
		return URL{}, errors.New("the URL has an @ after a /, ? or #: " +
			"write those as %2F, %3F and %23 in a user or password, and @ as %40 in a parameter")
	case strings.Contains(tail, "#"):
		return URL{}, errors.New("the URL has a fragment: remove it, or write # as %23")
	}

	u := URL{TLS: scheme == "rediss"}
	at := strings.LastIndex(authority, "@")
	if err := u.setCredentials(authority[:max(at, 0)]); err != nil {
		return URL{}, err
	}
	for i, host := range strings.Split(authority[at+1:], ",") {
		addr, err := parseHost(strings.TrimSpace(host), i+1)
		if err != nil {
			return URL{}, err
		}
		u.Addrs = append(u.Addrs, addr)
	}
	path, query, _ := strings.Cut(tail, "?")
	if db := strings.TrimSuffix(strings.TrimPrefix(path, "/"), "/"); db != "" {
		if err := u.setDB(db); err != nil {
			return URL{}, err
		}
	}
	if err := u.setParameters(query); err != nil {
		return URL{}, err
	}
	return u, nil
}

func (u *URL) setCredentials(text string) (err error) {
	user, password, _ := strings.Cut(text, ":")
	if u.User, err = unescape(user, "user"); err != nil {
		return err
	}
	u.Password, err = unescape(password, "password")
	return err
}

func unescape(text, part string) (string, error) {
	text, err := url.PathUnescape(text)
	if err != nil || !utf8.ValidString(text) {
		return "", fmt.Errorf("the URL's %s is not percent-encoded UTF-8: write %% as %%25", part)
	}
	return text, nil
}

// hostAndPort matches a name or a text in brackets, and then an optional colon and port.
var hostAndPort = regexp.MustCompile(`^(?:([\w.-]+)|\[([^\]]+)\])(:[^:]*)?$`)

// parseHost returns the nth host of a URL as host:port.
func parseHost(text string, n int) (string, error) {
	invalid := fmt.Errorf("host %d of the URL must be a name, an IPv4 address, or an IPv6 address in brackets", n)
	match := hostAndPort.FindStringSubmatch(text)
	if match == nil {
		return "", invalid
	}
	host, bracketed, port := match[1], match[2], match[3]
	if bracketed != "" {
		host = strings.Replace(bracketed, "%25", "%", 1)
		if ip, err := netip.ParseAddr(host); err != nil || !ip.Is6() {
			return "", invalid
		}
	}
	if port == "" {
		return net.JoinHostPort(host, DefaultPort), nil
	}
	number, err := strconv.ParseUint(port[1:], 10, 16)
	if err != nil || number == 0 {
		return "", fmt.Errorf("the port of host %d of the URL must be a number from 1 to 65535", n)
	}
	return net.JoinHostPort(host, strconv.Itoa(int(number))), nil
}

func (u *URL) setDB(text string) error {
	db, err := strconv.ParseUint(text, 10, 8)
	switch {
	case err != nil || db > maxDB:
		return fmt.Errorf("the URL's database must be a number from 0 to %d", maxDB)
	case u.HasDB && u.DB != int(db):
		return Conflict("database", "its parameter db")
	}
	u.DB, u.HasDB = int(db), true
	return nil
}

// parameterName matches the names that are safe to quote.
var parameterName = regexp.MustCompile(`^[\w-]{1,40}$`)

func (u *URL) setParameters(query string) error {
	seen := map[string]bool{}
	for pair := range strings.SplitSeq(query, "&") {
		name, value, found := strings.Cut(pair, "=")
		switch {
		case pair == "":
			continue
		case !found || !parameterName.MatchString(name) || strings.Contains(pair, ";"):
			return errors.New("each parameter of the URL must be NAME=VALUE, with & between them")
		case seen[name]:
			return fmt.Errorf("the URL has the parameter %s twice: remove one", name)
		}
		seen[name] = true
		value, err := unescape(strings.ReplaceAll(value, "+", " "), "parameter "+name)
		if err != nil {
			return err
		}
		if err := u.setParameter(name, value); err != nil {
			return err
		}
	}
	return nil
}

func (u *URL) setParameter(name, value string) error {
	verifies := true
	switch name {
	case "db":
		return u.setDB(value)
	case Parameters.CA:
		u.Files.CA = value
	case Parameters.Cert:
		u.Files.Cert = value
	case Parameters.Key:
		u.Files.Key = value
	case "ssl_cert_reqs":
		verifies = slices.Contains([]string{"required", "cert_required"}, strings.ToLower(value))
	case "ssl_check_hostname":
		verifies, _ = input.Bool(value)
	default:
		return fmt.Errorf(
			"the URL's parameter %s is not supported: use only db, ssl_ca_certs, ssl_certfile and ssl_keyfile", name)
	}
	switch {
	case !u.TLS:
		return fmt.Errorf("the URL's parameter %s needs TLS: use rediss://", name)
	case value == "":
		return fmt.Errorf("the URL's parameter %s is empty: give it a value, or remove it", name)
	case !verifies:
		return fmt.Errorf("the URL's parameter %s cannot turn verification off: "+
			"remove it, and name the CA in ssl_ca_certs", name)
	}
	return nil
}
