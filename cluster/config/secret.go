package config

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"

	"phonond/cluster/config/input"
	"phonond/redisproto/acl"
)

// Secret is a text that fmt, logs and JSON do not show.
type Secret string

// String returns no part of the secret.
func (s Secret) String() string {
	if s == "" {
		return ""
	}
	return "(hidden)"
}

// GoString returns no part of the secret.
func (s Secret) GoString() string { return s.String() }

// MarshalText returns no part of the secret.
func (s Secret) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// LogValue returns no part of the secret.
func (s Secret) LogValue() slog.Value { return slog.StringValue(s.String()) }

// Reveal returns the secret.
func (s Secret) Reveal() string { return string(s) }

// Secrets is a list of texts that fmt, logs and JSON do not show.
type Secrets []string

// String returns only their number.
func (s Secrets) String() string {
	if len(s) == 0 {
		return ""
	}
	return fmt.Sprintf("(%d hidden)", len(s))
}

// GoString returns only their number.
func (s Secrets) GoString() string { return s.String() }

// MarshalText returns only their number.
func (s Secrets) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// LogValue returns only their number.
func (s Secrets) LogValue() slog.Value { return slog.StringValue(s.String()) }

// password is the value of a setting with a password.
type password struct{ p *Secret }

func secret(p *Secret) value { return password{p} }

func (v password) Set(s string) error {
	if s != "" && strings.TrimSpace(s) == "" {
		return errors.New("has only spaces or line ends: give a password")
	}
	*v.p = Secret(input.Variable(strings.ReplaceAll(s, "\r\n", "\n")))
	return nil
}

func (v password) String() string { return v.p.String() }
func (v password) check() error   { return nil }
func (v password) kind() string   { return "text" }

// maxFile is the highest length of a configuration file, and of one with secrets or certificates, in bytes. A longer file must
// be a wrong one.
const maxFile = 1 << 20

// readFile reads a text file of at most maxFile bytes.
func readFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, maxFile+1))
	if err == nil && len(b) > maxFile {
		err = fmt.Errorf("%s is longer than %d bytes", path, maxFile)
	}
	return input.Text(b), err
}

// readSecret reads a file that other users must not be able to read. Its group may: service managers
// and Kubernetes pass secrets to other users in that way.
func readSecret(path string) ([]byte, error) {
	st, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if mode := st.Mode().Perm(); mode&0o007 != 0 {
		return nil, fmt.Errorf("%s is open to everybody (mode %04o): run chmod o= %s, or in Kubernetes set the defaultMode of the secret to 0440", path, mode, path)
	}
	return readFile(path)
}

// maxPasswords is how many passwords clients may have. A change of the password needs two.
const maxPasswords = 16

// readSecrets sets the passwords and keys that are in files of their own.
func (c *Config) readSecrets() (problems Problems) {
	read := func(key, path string, taken bool, set func([]byte) error) {
		if path == "" {
			return
		}
		var b []byte
		err := errors.New("is set beside " + strings.TrimSuffix(key, "_file") + ": keep one of the two")
		if !taken {
			b, err = readSecret(path)
		}
		if err == nil {
			err = set(b)
		}
		if err != nil {
			problems = append(problems, Problem{Key: key, Text: err.Error()})
		}
	}
	passwords := func(path string, data []byte, most int) ([]input.Secret, error) {
		lines, warnings, err := input.Secrets(path, data)
		c.loadWarnings = append(c.loadWarnings, warnings...)
		if len(lines) > most {
			return nil, fmt.Errorf("%s:%d: the file has %d lines with passwords, at most %d can be used here", path, lines[most].Line, len(lines), most)
		}
		return lines, err
	}
	read("resp.password_file", c.RESP.PasswordFile, c.RESP.Password != "", func(data []byte) error {
		lines, err := passwords(c.RESP.PasswordFile, data, maxPasswords)
		var all []string
		for _, line := range lines {
			// Clients of released nodes send the spaces around a password, and must not be locked out by an upgrade.
			all = append(all, line.Text, line.Raw)
		}
		c.RESP.Password = Secret(strings.Join(slices.Compact(all), "\n"))
		return err
	})
	read("resp.users_file", c.RESP.UsersFile, false, func(data []byte) error {
		c.RESP.users = Secret(data)
		if _, err := acl.ParseFile(string(data)); err != nil {
			return fmt.Errorf("%s: %w", c.RESP.UsersFile, err)
		}
		return nil
	})
	for _, region := range c.Mirror.Regions() {
		m := c.Mirror[region]
		if region == c.Region || m.Password != "" { // the nodes of other regions have their files
			read("mirror."+region+".password_file", m.PasswordFile, m.Password != "", func(data []byte) error {
				lines, err := passwords(m.PasswordFile, data, 1)
				if err == nil {
					m.Password = Secret(lines[0].Text)
					c.Mirror[region] = m
				}
				return err
			})
		}
	}
	read("gossip.keys_file", c.Gossip.KeysFile, len(c.Gossip.Keys) > 0, func(data []byte) (err error) {
		c.Gossip.Keys, err = gossipKeysIn(c.Gossip.KeysFile, data)
		return err
	})
	return problems
}

// gossipKeysIn returns the keys in a file. No line is ambiguous there, because base64 has no # and no spaces.
func gossipKeysIn(path string, data []byte) (keys Secrets, err error) {
	lines, _, err := input.Secrets(path, data)
	for _, line := range lines {
		text, _, _ := strings.Cut(line.Text, "#")
		for key := range strings.FieldsSeq(text) {
			if _, err := gossipKey(key); err != nil {
				return nil, fmt.Errorf("%s:%d: the key %w", path, line.Line, err)
			}
			keys = append(keys, key)
		}
	}
	return keys, err
}

// SecretFiles returns the files with certificates and secrets that this node uses.
func (c *Config) SecretFiles() []string {
	own := c.Mirror[c.Region]
	files := []string{
		c.RESP.PasswordFile, c.RESP.TLS.Cert, c.RESP.TLS.Key, c.RESP.TLS.ClientCA, c.Cluster.TLS.Cert, c.Cluster.TLS.Key, c.Cluster.TLS.CA,
		c.Gossip.KeysFile, own.PasswordFile, own.TLS.CA, own.TLS.Cert, own.TLS.Key,
	}
	return slices.DeleteFunc(files, func(path string) bool { return path == "" })
}
