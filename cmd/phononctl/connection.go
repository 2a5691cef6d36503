package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"phonond/client"
	"phonond/cluster/shared/input"
)

// connection holds the connection flags shared by all commands. The TLS flags are named as in redis-cli.
type connection struct {
	addr, user, password   string
	passwordFile, defaults string
	timeout                time.Duration
	tls                    bool
	cacert, cert, key, sni string

	warnings []string // warnings about ambiguous lines in passwordFile

	dial dialFunc // nil for TCP; tests dial into a simulated network
}

type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

const (
	defaultHost = "127.0.0.1"
	defaultPort = "6379"
	defaultAddr = defaultHost + ":" + defaultPort
)

// defaultTimeout exceeds the time for which a node retries a command during an election.
const defaultTimeout = 20 * time.Second

func (o *connection) flags(fs *pflag.FlagSet) {
	fs.StringVar(&o.addr, "addr", input.Getenv("PHONONCTL_ADDR"),
		"`HOST[:PORT]` of a node, or several separated by commas, tried in order (env PHONONCTL_ADDR); default: "+
			"from --config, or "+defaultAddr)
	fs.StringVar(&o.defaults, "config", input.Getenv("PHONONCTL_CONFIG"),
		"client `DIRECTORY` written by \"phonond init\", or none (env PHONONCTL_CONFIG); default on a node: "+
			"/etc/phonond")
	fs.StringVar(&o.user, "user", input.Getenv("PHONONCTL_USER"), "ACL user `NAME` (env PHONONCTL_USER)")
	fs.StringVar(&o.password, "password", "",
		"the user's `PASSWORD`; visible in the process list, so prefer env PHONONCTL_PASSWORD")
	fs.StringVar(&o.passwordFile, "password-file", input.Getenv("PHONONCTL_PASSWORD_FILE"),
		"`FILE` containing the password, in the same format as on a node (env PHONONCTL_PASSWORD_FILE)")
	timeVar(fs, &o.timeout, "timeout", defaultTimeout,
		"timeout for the command; for lock, mirror, import, export, backup, restore, recover, records retry and "+
			"records drop: for each request")
	fs.BoolVar(&o.tls, "tls", false, "use TLS")
	fs.StringVar(&o.cacert, "cacert", input.Getenv("PHONONCTL_CACERT"),
		"`FILE` with CA certificates to trust instead of the system roots (env PHONONCTL_CACERT); implies --tls")
	fs.StringVar(&o.cert, "cert", input.Getenv("PHONONCTL_CERT"),
		"client certificate `FILE` (env PHONONCTL_CERT); implies --tls")
	fs.StringVar(&o.key, "key", input.Getenv("PHONONCTL_KEY"), "client key `FILE` (env PHONONCTL_KEY); implies --tls")
	fs.StringVar(&o.sni, "sni", "", "server `NAME` to verify, if it differs from the host; implies --tls")
}

// duration is a flag value whose parse error explains the syntax.
type duration time.Duration

func timeVar(fs *pflag.FlagSet, d *time.Duration, name string, value time.Duration, usage string) {
	*d = value
	f := fs.VarPF((*duration)(d), name, "", usage)
	if value == 0 {
		f.DefValue = "" // hides the default in the help
	}
}

func (d *duration) String() string { return time.Duration(*d).String() }
func (d *duration) Type() string   { return "TIME" }

func (d *duration) Set(s string) error {
	v, err := input.Duration(s)
	if err != nil {
		return errors.New("a duration needs a number and a unit, such as 500ms, 30s, 5m or 2h")
	}
	*d = duration(v)
	return nil
}

// findPassword returns the password from --password, PHONONCTL_PASSWORD or the password file, in that order of
// precedence.
func (o *connection) findPassword() (string, error) {
	password := cmp.Or(o.password, input.Getenv("PHONONCTL_PASSWORD"))
	if password != "" || o.passwordFile == "" {
		return password, nil
	}
	text, err := os.ReadFile(o.passwordFile)
	if err != nil {
		return "", fmt.Errorf("--password-file: %w", err)
	}
	secrets, warnings, err := input.Secrets(o.passwordFile, text)
	if err != nil {
		return "", fmt.Errorf("--password-file: %w", err)
	}
	o.warnings = warnings
	return secrets[0].Text, nil
}

// config builds the client configuration from flags, environment variables and the defaults file.
func (o *connection) config() (cfg client.Config, err error) {
	if err := o.applyDefaults(); err != nil {
		return cfg, err
	}
	o.addr = cmp.Or(o.addr, defaultAddr)
	addrs := strings.Split(o.addr, ",")
	for i := range addrs {
		addrs[i], err = withPort(strings.TrimSpace(addrs[i]))
		if err != nil {
			return cfg, err
		}
	}

	cfg = client.Config{Addrs: addrs, Username: o.user, Timeout: o.timeout, PoolSize: 2, Dial: o.dial}
	cfg.Password, err = o.findPassword()
	if err != nil {
		return cfg, err
	}
	if o.timeout <= 0 {
		return cfg, errors.New("--timeout must be positive")
	}
	usesTLS := o.tls || o.cacert != "" || o.cert != "" || o.key != "" || o.sni != ""
	if !usesTLS {
		return cfg, nil
	}

	cfg.TLS = &tls.Config{ServerName: o.sni, MinVersion: tls.VersionTLS12}
	if o.cacert != "" {
		pem, err := os.ReadFile(o.cacert)
		if err != nil {
			return cfg, fmt.Errorf("--cacert: %w", err)
		}
		cfg.TLS.RootCAs = x509.NewCertPool()
		if !cfg.TLS.RootCAs.AppendCertsFromPEM(pem) {
			return cfg, fmt.Errorf("--cacert: %s holds no certificate", o.cacert)
		}
	}
	if o.cert != "" || o.key != "" {
		pair, err := tls.LoadX509KeyPair(o.cert, o.key)
		if err != nil {
			return cfg, fmt.Errorf("--cert, --key: %w", err)
		}
		cfg.TLS.Certificates = []tls.Certificate{pair}
	}
	return cfg, nil
}

// withPort adds the default port to a host name or IP address. It leaves other text for the client to validate.
func withPort(addr string) (string, error) {
	host := strings.TrimSuffix(strings.TrimPrefix(addr, "["), "]")
	_, notIP := netip.ParseAddr(host)
	switch {
	case strings.Contains(addr, "://"): // do not echo the URL: it may contain a password
		return "", errors.New("the address is a URL: use " + urlSuggestion)
	case isPort(addr):
		return "", fmt.Errorf("the address %s has no host; did you mean -p %[1]s?", addr)
	case notIP == nil, addr != "" && !strings.ContainsAny(addr, ":[]"):
		return net.JoinHostPort(host, defaultPort), nil
	}
	return addr, nil
}

// defaultsFile is the name of the file with defaults for the connection flags. "phonond init" writes it.
const defaultsFile = "phononctl.conf"

// nodeDefaults is the path of defaultsFile on a node. Tests override it.
var nodeDefaults = "/etc/phonond/" + defaultsFile

// applyDefaults fills in, from the defaults file, the options that no flag or variable has set.
//
// The node's own file is used only without --tls and --cacert, so the node's password is sent only to servers
// certified by its cluster's CA.
func (o *connection) applyDefaults() error {
	path := o.defaults
	info, err := os.Stat(path)
	switch {
	case path == "none", path == "" && (o.tls || o.cacert != ""):
		return nil
	case path == "":
		path = nodeDefaults
	case err == nil && info.IsDir():
		path = filepath.Join(path, defaultsFile)
	}
	data, err := os.ReadFile(path)
	switch {
	case o.defaults == "" && (errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission)):
		return nil
	case err != nil:
		return fmt.Errorf("--config: %w", err)
	}

	fields := map[string]*string{"addr": &o.addr, "user": &o.user, "sni": &o.sni}
	files := map[string]*string{"password-file": &o.passwordFile, "cacert": &o.cacert, "cert": &o.cert, "key": &o.key}
	for i, line := range strings.Split(string(input.Text(data)), "\n") {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		name, value, _ := strings.Cut(line, "=")
		name = strings.TrimSpace(name)
		value = strings.TrimSpace(value)
		field := fields[name]
		if files[name] != nil {
			field = files[name]
		}
		if field == nil || value == "" { // do not echo the line: it may contain a password
			return fmt.Errorf(
				"%s:%d: write NAME=VALUE, where NAME is addr, user, password-file, cacert, cert, key or sni", path, i+1)
		}
		if files[name] != nil && !filepath.IsAbs(value) {
			value = filepath.Join(filepath.Dir(path), value)
		}
		if *field == "" {
			*field = value
		}
	}
	return nil
}

// defaultsUnreadable reports whether access to the node's defaults file is denied.
func defaultsUnreadable() bool {
	_, err := os.ReadFile(nodeDefaults)
	return errors.Is(err, fs.ErrPermission)
}
