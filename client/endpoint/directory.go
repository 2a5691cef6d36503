package endpoint

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"phonond/cluster/shared/input"
)

// The files of a client directory that have fixed names.
const (
	SettingsFile = "phononctl.conf"
	HostsFile    = "hosts.json" // the nodes' addresses by region
)

// Settings is the content of a [SettingsFile], with its paths resolved.
type Settings struct {
	Addr               string // HOST[:PORT], or several separated by commas
	User, PasswordFile string
	Files              TLSFiles
	SNI                string
}

// ReadSettings reads a [SettingsFile]. If a name is repeated, its first value applies.
func ReadSettings(path string) (s Settings, err error) {
	data, err := readText(path)
	if err != nil {
		return s, fmt.Errorf(`%w; name a client directory that "phonond init" wrote`, err)
	}
	fields := map[string]*string{"addr": &s.Addr, "user": &s.User, "sni": &s.SNI}
	files := map[string]*string{
		"password-file": &s.PasswordFile, "cacert": &s.Files.CA, "cert": &s.Files.Cert, "key": &s.Files.Key,
	}
	for i, line := range strings.Split(string(data), "\n") {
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
		switch { // do not echo the line: it may contain a password
		case field == nil || value == "":
			return s, fmt.Errorf(
				"%s:%d: write NAME=VALUE, where NAME is addr, user, password-file, cacert, cert, key or sni", path, i+1)
		case name == "addr" && KindOf(value) == KindURL:
			return s, fmt.Errorf("%s:%d: addr cannot be a URL: write HOST:PORT,HOST:PORT", path, i+1)
		case files[name] != nil && !filepath.IsAbs(value):
			value = filepath.Join(filepath.Dir(path), value)
		}
		if *field == "" {
			*field = value
		}
	}
	return s, nil
}

// ReadRegions reads the [HostsFile] of a directory. It returns nil if there is none.
func ReadRegions(dir string) (regions map[string][]string, err error) {
	path := filepath.Join(dir, HostsFile)
	data, err := readText(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case err != nil:
		return nil, err
	case json.Unmarshal(data, &regions) != nil || len(regions) == 0:
		return nil, fmt.Errorf(`%s is invalid: write {"REGION": ["HOST:PORT", ...], ...}`, path)
	}
	for _, addrs := range regions {
		for i, addr := range addrs {
			addrs[i] = WithPort(addr)
		}
	}
	return regions, nil
}

// ReadPassword returns the first password of a file in a node's format, and warnings about ambiguous lines.
func ReadPassword(path string) (password string, warnings []string, err error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return "", nil, err
	}
	secrets, warnings, err := input.Secrets(path, data)
	if err != nil {
		return "", nil, err
	}
	return secrets[0].Text, warnings, nil
}
