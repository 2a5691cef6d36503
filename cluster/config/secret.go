package config

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"

	"phonond/cluster/shared/input"
	"phonond/redisproto/acl"
)

// Secret is a string that is redacted in fmt, slog and JSON output.
type Secret string

// String returns a redacted placeholder.
func (s Secret) String() string {
	if s == "" {
		return ""
	}
	return "(hidden)"
}

// GoString returns a redacted placeholder.
func (s Secret) GoString() string { return s.String() }

// MarshalText returns a redacted placeholder.
func (s Secret) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// LogValue returns a redacted placeholder.
func (s Secret) LogValue() slog.Value { return slog.StringValue(s.String()) }

// Reveal returns the secret.
func (s Secret) Reveal() string { return string(s) }

// Secrets is a list of strings that is redacted in fmt, slog and JSON output.
type Secrets []string

// String returns only the number of secrets.
func (s Secrets) String() string {
	if len(s) == 0 {
		return ""
	}
	return fmt.Sprintf("(%d hidden)", len(s))
}

// GoString returns only the number of secrets.
func (s Secrets) GoString() string { return s.String() }

// MarshalText returns only the number of secrets.
func (s Secrets) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// LogValue returns only the number of secrets.
func (s Secrets) LogValue() slog.Value { return slog.StringValue(s.String()) }

// password is the value of a password setting.
type password struct{ p *Secret }

func secret(p *Secret) value { return password{p} }

func (v password) Set(s string) error {
	if s != "" && strings.TrimSpace(s) == "" {
		return errors.New("contains only whitespace: give a password")
	}
	*v.p = Secret(input.Variable(strings.ReplaceAll(s, "\r\n", "\n")))
	return nil
}

func (v password) String() string { return v.p.String() }
func (v password) check() error   { return nil }
func (v password) kind() string   { return "text" }

// maxFile is the maximum size in bytes of a configuration, secret or certificate file. A larger file is almost
// certainly the wrong one.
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
	return input.Text(b), cmp.Or(err, input.CheckText(path, b))
}

// readSecret reads a file that must not be world-accessible. Group access is allowed, because service managers
// and Kubernetes share secrets that way.
func readSecret(path string) ([]byte, error) {
	st, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if mode := st.Mode().Perm(); mode&0o007 != 0 {
		return nil, fmt.Errorf(
			"%s is world-accessible (mode %04o): run chmod o= %s, or in Kubernetes set the secret's defaultMode to 0440",
			path, mode, path)
	}
	return readFile(path)
}

// maxPasswords limits the number of client passwords. A rotation needs two.
const maxPasswords = 16

// readSecrets loads the passwords, users and keys that are configured as files.
func (c *Config) readSecrets() (problems Problems) {
	// read passes the content of a setting's file to set. taken says that the secret is also given directly, which is
	// an error.
	read := func(key, path string, taken bool, set func([]byte) error) {
		if path == "" {
			return
		}
		var b []byte
		err := errors.New("conflicts with " + strings.TrimSuffix(key, "_file") + ": set only one of them")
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
			return nil, fmt.Errorf("%s:%d: the file has %d passwords, but at most %d are allowed",
				path, lines[most].Line, len(lines), most)
		}
		return lines, err
	}

	read("resp.password_file", c.RESP.PasswordFile, c.RESP.Password != "", func(data []byte) error {
		lines, err := passwords(c.RESP.PasswordFile, data, maxPasswords)
		var all []string
		for _, line := range lines {
			// Earlier releases treated surrounding spaces as part of the password. Accept both forms, so that
			// an upgrade locks nobody out.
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
		if region == c.Region || m.Password != "" { // other regions' password files exist only on their own nodes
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

// gossipKeysIn parses a gossip key file. It needs no ambiguity warnings, because base64 contains neither # nor
// spaces.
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

// SecretFiles returns the paths of this node's certificate and secret files.
func (c *Config) SecretFiles() []string {
	own := c.Mirror[c.Region]
	files := []string{
		c.RESP.PasswordFile, c.RESP.TLS.Cert, c.RESP.TLS.Key, c.RESP.TLS.ClientCA,
		c.Cluster.TLS.Cert, c.Cluster.TLS.Key, c.Cluster.TLS.CA,
		c.Gossip.KeysFile,
		own.PasswordFile, own.TLS.CA, own.TLS.Cert, own.TLS.Key,
	}
	return slices.DeleteFunc(files, func(path string) bool { return path == "" })
}
