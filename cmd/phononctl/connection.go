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

// connection is how to reach the cluster: the flags that all commands have. Those for TLS have redis-cli's names.
type connection struct {
	addr, user, password   string
	passwordFile, defaults string
	timeout                time.Duration
	tls                    bool
	cacert, cert, key, sni string

	warnings []string // about the lines of passwordFile

	dial dialFunc // nil for TCP; tests dial into a simulated network
}

type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

const defaultAddr = "127.0.0.1:6379"

// defaultTimeout is longer than a node keeps a command while a group elects its leader.
const defaultTimeout = 20 * time.Second

func (o *connection) flags(fs *pflag.FlagSet) {
	fs.StringVar(&o.addr, "addr", input.Getenv("PHONONCTL_ADDR"), "`HOST:PORT[,HOST:PORT]` of nodes, also in PHONONCTL_ADDR; the first that answers is asked. Without it and --config, "+defaultAddr)
	fs.StringVar(&o.defaults, "config", input.Getenv("PHONONCTL_CONFIG"), "`DIRECTORY` that \"phonond init\" has written for clients, or none, also in PHONONCTL_CONFIG. On a node, /etc/phonond")
	fs.StringVar(&o.user, "user", input.Getenv("PHONONCTL_USER"), "`NAME` of the user, if not the default user, also in PHONONCTL_USER")
	fs.StringVar(&o.password, "password", "", "`PASSWORD` of the user. Other users of this machine can see it; in PHONONCTL_PASSWORD they cannot")
	fs.StringVar(&o.passwordFile, "password-file", input.Getenv("PHONONCTL_PASSWORD_FILE"), "`FILE` with the password, read as a node reads it, also in PHONONCTL_PASSWORD_FILE")
	timeVar(fs, &o.timeout, "timeout", defaultTimeout, "longest time for the command; for lock, mirror, import, export, backup, restore and recover: for each request to the cluster")
	fs.BoolVar(&o.tls, "tls", false, "use TLS")
	fs.StringVar(&o.cacert, "cacert", input.Getenv("PHONONCTL_CACERT"), "`FILE` with the authorities to trust, instead of the system's, also in PHONONCTL_CACERT; implies --tls")
	fs.StringVar(&o.cert, "cert", input.Getenv("PHONONCTL_CERT"), "`FILE` with the client's certificate, also in PHONONCTL_CERT; implies --tls")
	fs.StringVar(&o.key, "key", input.Getenv("PHONONCTL_KEY"), "`FILE` with the key of the client's certificate, also in PHONONCTL_KEY; implies --tls")
	fs.StringVar(&o.sni, "sni", "", "`NAME` in the server's certificate, if not the host's; implies --tls")
}

// duration is a flag whose errors say how to write a time.
type duration time.Duration

func timeVar(fs *pflag.FlagSet, d *time.Duration, name string, value time.Duration, usage string) {
	*d = value
	f := fs.VarPF((*duration)(d), name, "", usage)
	if value == 0 {
		f.DefValue = "" // help shows no default then
	}
}

func (d *duration) String() string { return time.Duration(*d).String() }
func (d *duration) Type() string   { return "TIME" }

func (d *duration) Set(s string) error {
	v, err := input.Duration(s)
	if err != nil {
		return errors.New("a time has a number and a unit, such as 500ms, 30s, 5m or 2h")
	}
	*d = duration(v)
	return nil
}

// findPassword returns the password of --password, of PHONONCTL_PASSWORD, or of the file, in this order.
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

// config returns the client's configuration from the flags, the variables and the file of defaults.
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
		return cfg, errors.New("--timeout must be more than 0")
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
