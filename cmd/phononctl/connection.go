package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"phonond/client"
	"phonond/client/endpoint"
	"phonond/cluster/shared/input"
)

// connection holds the connection flags shared by all commands. The TLS flags are named as in redis-cli.
type connection struct {
	addr, user, password   string
	passwordFile, defaults string
	timeout                time.Duration
	tls                    bool
	cacert, cert, key, sni string

	url      *endpoint.URL // nil unless --addr is a URL
	warnings []string      // warnings about ambiguous lines in passwordFile

	dial dialFunc // nil for TCP; tests dial into a simulated network
}

type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

const (
	defaultHost = "127.0.0.1"
	defaultAddr = defaultHost + ":" + endpoint.DefaultPort
)

// defaultTimeout exceeds the time for which a node retries a command during an election.
const defaultTimeout = 20 * time.Second

func (o *connection) flags(fs *pflag.FlagSet) {
	fs.StringVar(&o.addr, "addr", input.Getenv("PHONONCTL_ADDR"),
		"`HOST[:PORT]` of a node, or several separated by commas, tried in order; or a redis:// or rediss:// URL; or "+
			"the path of a client directory (env PHONONCTL_ADDR); default: from --config, or "+defaultAddr)
	fs.StringVar(&o.defaults, "config", input.Getenv("PHONONCTL_CONFIG"),
		"client `DIRECTORY` written by \"phonond init\", or none (env PHONONCTL_CONFIG); default on a node: "+
			"/etc/phonond")
	fs.StringVar(&o.user, "user", input.Getenv("PHONONCTL_USER"), "ACL user `NAME` (env PHONONCTL_USER)")
	fs.StringVarP(&o.password, "password", "a", "",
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
	fs.VisitAll(func(f *pflag.Flag) {
		if endpoint.KindOf(f.DefValue) == endpoint.KindURL {
			f.DefValue = "" // the help would show the password
		}
	})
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
	password, warnings, err := endpoint.ReadPassword(o.passwordFile)
	if err != nil {
		return "", fmt.Errorf("--password-file: %w", err)
	}
	o.warnings = warnings
	return password, nil
}

// config builds the client configuration from flags, environment variables and the defaults file.
func (o *connection) config() (cfg client.Config, err error) {
	if err := o.expandAddr(); err != nil {
		return cfg, err
	}
	if err := o.applyDefaults(); err != nil {
		return cfg, err
	}
	o.addr = cmp.Or(o.addr, defaultAddr)
	addrs := strings.Split(o.addr, ",")
	for i, addr := range addrs {
		addr = strings.TrimSpace(addr)
		if isPort(addr) {
			return cfg, fmt.Errorf("the address %s has no host; did you mean -p %[1]s?", addr)
		}
		addrs[i] = endpoint.WithPort(addr)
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
	if o.url != nil && !o.url.TLS {
		return cfg, errors.New("a redis:// URL has no TLS, but a flag, a PHONONCTL_ variable or the directory of " +
			"--config asks for it: use rediss://, or remove that setting")
	}

	cfg.TLS, err = endpoint.TLSFiles{CA: o.cacert, Cert: o.cert, Key: o.key}.Load(o.tlsFileNames())
	if err != nil {
		return cfg, err
	}
	cfg.TLS.ServerName = o.sni
	return cfg, nil
}

// nodeDefaults is the path of a node's defaults for the connection flags. Tests override it.
var nodeDefaults = "/etc/phonond/" + endpoint.SettingsFile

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
		path = filepath.Join(path, endpoint.SettingsFile)
	}
	s, err := endpoint.ReadSettings(path)
	switch {
	case o.defaults == "" && (errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission)):
		return nil
	case err != nil:
		return err
	}

	o.addr = cmp.Or(o.addr, s.Addr)
	o.user = cmp.Or(o.user, s.User)
	o.passwordFile = cmp.Or(o.passwordFile, s.PasswordFile)
	o.cacert = cmp.Or(o.cacert, s.Files.CA)
	o.cert = cmp.Or(o.cert, s.Files.Cert)
	o.key = cmp.Or(o.key, s.Files.Key)
	o.sni = cmp.Or(o.sni, s.SNI)
	return nil
}

// defaultsUnreadable reports whether access to the node's defaults file is denied.
func defaultsUnreadable() bool {
	_, err := os.ReadFile(nodeDefaults)
	return errors.Is(err, fs.ErrPermission)
}
