package client

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"phonond/client/endpoint"
)

// resolve fills in the fields that cfg.URL implies.
func (cfg *Config) resolve() error {
	if cfg.URL == "" {
		return nil
	}
	if path := endpoint.Trim(cfg.URL); endpoint.KindOf(path) == endpoint.KindDirectory {
		return cfg.applyDirectory(path)
	}
	return cfg.applyURL()
}

// applyURL fails if a field disagrees with the URL.
func (cfg *Config) applyURL() error {
	u, err := endpoint.ParseURL(cfg.URL)
	switch {
	case err != nil:
		return err
	case len(cfg.Addrs) > 0 || len(cfg.Regions) > 0:
		return errors.New("the URL names the hosts: remove Config.Addrs and Config.Regions")
	case cfg.Region != "":
		return errors.New("a URL has no regions: remove Config.Region, and list the nearest hosts first")
	case u.HasDB && cfg.DB != 0 && cfg.DB != u.DB:
		return endpoint.Conflict("database", "Config.DB")
	case !u.TLS && cfg.TLS != nil:
		return errors.New("a redis:// URL has no TLS: use rediss://, or remove Config.TLS")
	}
	cfg.Addrs = u.Addrs
	cfg.DB = cmp.Or(cfg.DB, u.DB)
	err = cmp.Or(
		endpoint.Merge(&cfg.Username, "Config.Username", u.User, "user"),
		endpoint.Merge(&cfg.Password, "Config.Password", u.Password, "password"))
	if err != nil || !u.TLS {
		return err
	}

	loaded, err := u.Files.Load(endpoint.Parameters)
	if err != nil {
		return err
	}
	cfg.TLS = withTLSDefaults(cfg.TLS, loaded)
	switch {
	case cfg.TLS.InsecureSkipVerify:
		return errors.New("rediss:// always verifies the server: remove Config.TLS.InsecureSkipVerify")
	case u.Files.CA != "" && !cfg.TLS.RootCAs.Equal(loaded.RootCAs):
		return endpoint.Conflict(endpoint.Parameters.CA, "Config.TLS.RootCAs")
	case u.Files.Cert != "" && !presentsOnly(cfg.TLS, loaded.Certificates[0]):
		return endpoint.Conflict(endpoint.Parameters.Cert, "the certificate of Config.TLS")
	}
	return nil
}

// applyDirectory fills in the fields that are not set. It does not open the files that a field overrides, because an
// application with its own credentials may not have them.
func (cfg *Config) applyDirectory(dir string) error {
	s, err := endpoint.ReadSettings(filepath.Join(dir, endpoint.SettingsFile))
	if err != nil {
		return err
	}
	if len(cfg.Addrs) == 0 && len(cfg.Regions) == 0 {
		if err := cfg.readHosts(dir, s.Addr); err != nil {
			return err
		}
	}
	cfg.Username = cmp.Or(cfg.Username, s.User)
	if cfg.Password == "" && s.PasswordFile != "" {
		if cfg.Password, _, err = endpoint.ReadPassword(s.PasswordFile); err != nil {
			return fmt.Errorf("password-file: %w", err)
		}
	}
	if s.Files == (endpoint.TLSFiles{}) && s.SNI == "" {
		return nil
	}

	if cfg.TLS != nil && cfg.TLS.RootCAs != nil {
		s.Files.CA = ""
	}
	if cfg.TLS != nil && hasCertificate(cfg.TLS) {
		s.Files.Cert, s.Files.Key = "", ""
	}
	loaded, err := s.Files.Load(endpoint.TLSFiles{CA: "cacert", Cert: "cert", Key: "key"})
	if err != nil {
		return err
	}
	loaded.ServerName = s.SNI
	cfg.TLS = withTLSDefaults(cfg.TLS, loaded)
	return nil
}

// readHosts sets the regions of a client directory or, if it has none, the comma-separated addrs.
func (cfg *Config) readHosts(dir, addrs string) (err error) {
	if cfg.Regions, err = endpoint.ReadRegions(dir); err != nil || cfg.Regions != nil {
		return err
	}
	if addrs == "" {
		return fmt.Errorf("%s names no hosts: add addr=HOST:PORT to its %s", dir, endpoint.SettingsFile)
	}
	cfg.Addrs = strings.Split(addrs, ",")
	for i, addr := range cfg.Addrs {
		cfg.Addrs[i] = endpoint.WithPort(strings.TrimSpace(addr))
	}
	return nil
}

// withTLSDefaults returns a copy of given, with the CAs, certificate and server name of defaults where it has none.
func withTLSDefaults(given, defaults *tls.Config) *tls.Config {
	if given == nil {
		return defaults
	}
	conf := given.Clone()
	conf.RootCAs = cmp.Or(conf.RootCAs, defaults.RootCAs)
	conf.ServerName = cmp.Or(conf.ServerName, defaults.ServerName)
	if !hasCertificate(conf) {
		conf.Certificates = defaults.Certificates
	}
	return conf
}

func hasCertificate(conf *tls.Config) bool {
	return len(conf.Certificates) > 0 || conf.GetClientCertificate != nil
}

func presentsOnly(conf *tls.Config, cert tls.Certificate) bool {
	return conf.GetClientCertificate == nil && len(conf.Certificates) == 1 &&
		slices.EqualFunc(conf.Certificates[0].Certificate, cert.Certificate, bytes.Equal)
}
