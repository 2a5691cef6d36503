package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"phonond/client"
	"phonond/cluster/config/input"
)

// connection holds the connection flags shared by all commands. The TLS flags are named as in redis-cli.
type connection struct {
	addr, user, password   string
	passwordFile, defaults string
	timeout                time.Duration
	tls                    bool
	cacert, cert, key, sni string

	warnings []string // about ambiguous lines in passwordFile

	dial dialFunc // nil for TCP; tests dial into a simulated network
}

type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

const defaultAddr = "127.0.0.1:6379"

// defaultTimeout exceeds the time for which a node retries a command during an election.
const defaultTimeout = 20 * time.Second

func (o *connection) flags(fs *pflag.FlagSet) {
	fs.StringVar(&o.addr, "addr", input.Getenv("PHONONCTL_ADDR"), "`HOST:PORT[,HOST:PORT]` of nodes, tried in order (env PHONONCTL_ADDR); default: from --config, or "+defaultAddr)
	fs.StringVar(&o.defaults, "config", input.Getenv("PHONONCTL_CONFIG"), "client `DIRECTORY` written by \"phonond init\", or none (env PHONONCTL_CONFIG); default on a node: /etc/phonond")
	fs.StringVar(&o.user, "user", input.Getenv("PHONONCTL_USER"), "ACL user `NAME` (env PHONONCTL_USER)")
	fs.StringVar(&o.password, "password", "", "the user's `PASSWORD`; visible in the process list, so prefer env PHONONCTL_PASSWORD")
	fs.StringVar(&o.passwordFile, "password-file", input.Getenv("PHONONCTL_PASSWORD_FILE"), "`FILE` containing the password, in the same format as on a node (env PHONONCTL_PASSWORD_FILE)")
	timeVar(fs, &o.timeout, "timeout", defaultTimeout, "timeout for the command; for lock, mirror, import, export, backup, restore and recover: for each request")
	fs.BoolVar(&o.tls, "tls", false, "use TLS")
	fs.StringVar(&o.cacert, "cacert", input.Getenv("PHONONCTL_CACERT"), "`FILE` with CA certificates to trust instead of the system roots (env PHONONCTL_CACERT); implies --tls")
	fs.StringVar(&o.cert, "cert", input.Getenv("PHONONCTL_CERT"), "client certificate `FILE` (env PHONONCTL_CERT); implies --tls")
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
		addrs[i] = strings.TrimSpace(addrs[i])
	}
	cfg = client.Config{Addrs: addrs, Username: o.user, Timeout: o.timeout, PoolSize: 2, Dial: o.dial}
	if cfg.Password, err = o.findPassword(); err != nil {
		return cfg, err
	}
	if o.timeout <= 0 {
		return cfg, errors.New("--timeout must be positive")
	}
	if !o.tls && o.cacert == "" && o.cert == "" && o.key == "" && o.sni == "" {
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
