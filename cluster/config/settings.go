package config

import (
	"fmt"
	"slices"
	"strings"
)

// Setting describes one configuration setting.
type Setting struct {
	Key     string // the key in the file: "resp.tls.cert"
	Default string // the default as text; empty for none
	Help    string // one or two sentences

	value value
	bare  bool // the flag alone means true
}

// Flag returns the name of the setting's flag: "resp-tls-cert".
func (s Setting) Flag() string { return strings.NewReplacer(".", "-", "_", "-").Replace(s.Key) }

// Env returns the name of the setting's environment variable: "PHONOND_RESP_TLS_CERT".
func (s Setting) Env() string {
	return envPrefix + strings.ToUpper(strings.ReplaceAll(s.Key, ".", "_"))
}

// Kind describes the valid values: "duration, 100ms to 10m".
func (s Setting) Kind() string { return s.value.kind() }

// optional reports whether the setting may be empty.
func (s Setting) optional() bool {
	return s.Default == "" && s.Key != "region" && s.Key != "regions" && s.Key != "data_dir"
}

const httpDefault = "127.0.0.1:8379"

const envPrefix = "PHONOND_"

// Settings returns all settings, bound to an empty Config.
func Settings() []Setting { return new(Config).settings() }

// Default returns a configuration in which every setting has its default.
func Default() *Config {
	c := new(Config)
	setDefaults(c.settings())
	return c
}

func setDefaults(settings []Setting) {
	for _, s := range settings {
		if s.Default == "" {
			continue
		}
		if err := s.value.Set(s.Default); err != nil {
			panic(fmt.Sprintf("config: default of %s: %v", s.Key, err))
		}
	}
}

// settings returns all settings, bound to the fields of c, in the order in which they are documented.
func (c *Config) settings() []Setting {
	return slices.Concat(
		c.generalSettings(),
		c.respSettings(),
		c.sentinelSettings(),
		c.scriptSettings(),
		c.httpSettings(),
		c.clusterSettings(),
		c.gossipSettings(),
		c.raftSettings(),
		c.snapshotSettings(),
		c.diskSettings(),
		c.logSettings(),
	)
}
