package main

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"phonond/client/endpoint"
	rediscommand "phonond/redisproto/command"
)

// expandAddr replaces a URL or a directory in --addr with the options that it stands for. Afterwards o.addr has only
// hosts, so a second call does nothing.
func (o *connection) expandAddr() error {
	if endpoint.KindOf(o.defaults) == endpoint.KindURL {
		if _, err := os.Stat(o.defaults); err != nil {
			return errors.New("--config: there is no such directory; a URL belongs in --addr")
		}
	}
	switch text := endpoint.Trim(o.addr); endpoint.KindOf(text) {
	case endpoint.KindURL:
		return o.applyURL(text)
	case endpoint.KindDirectory:
		settings := filepath.Join(text, endpoint.SettingsFile)
		if o.defaults != "" && o.defaults != "none" && !sameFile(o.defaults, text) && !sameFile(o.defaults, settings) {
			return errors.New("--addr and --config, or their variables, name different directories: remove one of them")
		}
		o.addr, o.defaults = "", settings
	}
	return nil
}

// applyURL fails if a flag or a variable disagrees with the URL.
func (o *connection) applyURL(text string) error {
	u, err := endpoint.ParseURL(text)
	if err != nil {
		return err
	}
	if o.password, err = o.findPassword(); err != nil {
		return err
	}
	o.url = &u
	o.addr = strings.Join(u.Addrs, ",")
	o.tls = o.tls || u.TLS
	o.defaults = cmp.Or(o.defaults, "none") // a URL means the same on a node as anywhere else
	err = cmp.Or(
		endpoint.Merge(&o.user, "--user (or PHONONCTL_USER)", u.User, "user"),
		endpoint.Merge(&o.password, "--password (or --password-file, PHONONCTL_PASSWORD, PHONONCTL_PASSWORD_FILE)",
			u.Password, "password"),
		mergeFile(&o.cacert, "--cacert (or PHONONCTL_CACERT)", u.Files.CA, endpoint.Parameters.CA),
		mergeFile(&o.cert, "--cert (or PHONONCTL_CERT)", u.Files.Cert, endpoint.Parameters.Cert),
		mergeFile(&o.key, "--key (or PHONONCTL_KEY)", u.Files.Key, endpoint.Parameters.Key))
	o.key = cmp.Or(o.key, u.Files.Cert) // the key of --config belongs to another certificate
	return err
}

// mergeFile is [endpoint.Merge] for paths.
func mergeFile(flag *string, name, path, parameter string) error {
	if sameFile(*flag, path) {
		return nil
	}
	return endpoint.Merge(flag, name, path, parameter)
}

func sameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

// tlsFileNames returns the names by which the user has given the TLS files.
func (o *connection) tlsFileNames() endpoint.TLSFiles {
	names := endpoint.TLSFiles{CA: "--cacert", Cert: "--cert", Key: "--key"}
	if o.url == nil {
		return names
	}
	if o.url.Files.CA != "" {
		names.CA = endpoint.Parameters.CA
	}
	if o.url.Files.Cert != "" || o.url.Files.Key != "" {
		names.Cert, names.Key = endpoint.Parameters.Cert, endpoint.Parameters.Key
	}
	return names
}

var redisURL = regexp.MustCompile(`(?i)rediss?://\S+`)

// withoutPasswords removes the passwords of the Redis URLs in a text that may quote a command line. It keeps other
// URLs, which may be the names of locks and resources.
func withoutPasswords(text string) string {
	return string(redisURL.ReplaceAllFunc([]byte(text), rediscommand.RedactURLs))
}
