package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"phonond/cluster/config/input"
)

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
	switch info, err := os.Stat(path); {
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
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		name, value, _ := strings.Cut(line, "=")
		name, value = strings.TrimSpace(name), strings.TrimSpace(value)
		field := fields[name]
		if files[name] != nil {
			field = files[name]
		}
		if field == nil || value == "" { // do not echo the line: it may contain a password
			return fmt.Errorf("%s:%d: write NAME=VALUE, where NAME is addr, user, password-file, cacert, cert, key or sni", path, i+1)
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
