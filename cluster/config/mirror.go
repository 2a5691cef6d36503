package config

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"phonond/cluster/shared/input"
	"phonond/redisproto/command"
	"phonond/redisproto/glob"
)

// Mirror configures one region's mirror: an external Redis that receives copies of cached values.
type Mirror struct {
	// Addresses are host or host:port. The mirror writes to the one that is a master. No default.
	Addresses []string
	// Username is the Redis user. If it is empty, the default user is used. Default none.
	Username string
	// Password is the user's password. Default none.
	Password Secret
	// PasswordFile is a file with the password. Only nodes of the region read it. Default none.
	PasswordFile string
	TLS          MirrorTLS
	// Databases maps source database numbers to those in the Redis. If it is nil, all databases are copied
	// under the same numbers. Default none.
	Databases map[int]int
	// Include holds glob patterns of the keys to copy. Default *.
	Include []string
	// Exclude holds glob patterns of keys not to copy, overriding Include. Default none.
	Exclude []string
	// Prefix is prepended to key names in the Redis. Default none.
	Prefix string
	// RateLimit limits the commands per second for each group. 0 means no limit. Default 0.
	RateLimit int
}

// MirrorTLS configures TLS to the Redis.
type MirrorTLS struct {
	// Enabled turns TLS on. Default none.
	Enabled bool
	// CA is a PEM file of CA certificates for the Redis. If it is empty, the system roots are used. Default
	// none.
	CA string
	// Cert is a PEM file with a client certificate. Default none.
	Cert string
	// Key is a PEM file with the client certificate's key. Default none.
	Key string
	// ServerName is the name in the Redis's certificate. If it is empty, the host in Addresses is used. Default
	// none.
	ServerName string

	declined bool
}

// Declined reports whether tls.enabled is false, as opposed to unset. That allows plaintext to public addresses.
func (t MirrorTLS) Declined() bool { return t.declined }

// redisPort is the default port of mirror addresses.
const redisPort = "6379"

// settings returns the settings table of one region's mirror, bound to the fields of m.
func (m *Mirror) settings() []Setting {
	return []Setting{
		{
			Key: "addresses",
			Help: "Addresses of the Redis and its replicas. The mirror writes to the one that is a master. The " +
				"default port is 6379.",
			value: items{p: &m.Addresses, valid: checkRedis, what: "list of host or host:port"},
		},
		{
			Key:   "username",
			Help:  "The Redis user. Default: its default user.",
			value: text(&m.Username),
		},
		{
			Key:   "password",
			Help:  "The user's password.",
			value: secret(&m.Password),
		},
		{
			Key: "password_file",
			Help: "A file containing the password, as an alternative to password. Only the region's nodes read it. " +
				"It must not be world-readable.",
			value: path(&m.PasswordFile),
		},
		{
			Key: "tls.enabled",
			Help: "Whether to connect with TLS. If it is unset, the mirror connects without TLS, but only to loopback " +
				"and private addresses.",
			value: tlsSwitch{p: &m.TLS.Enabled, declined: &m.TLS.declined},
		},
		{
			Key:   "tls.ca",
			Help:  "PEM file with the CAs for the Redis's certificate. Default: the system roots.",
			value: path(&m.TLS.CA),
		},
		{
			Key:   "tls.cert",
			Help:  "PEM file with a client certificate.",
			value: path(&m.TLS.Cert),
		},
		{
			Key:   "tls.key",
			Help:  "PEM file with the client certificate's key. It must not be world-readable.",
			value: path(&m.TLS.Key),
		},
		{
			Key:   "tls.server_name",
			Help:  "The name in the Redis's certificate. Default: the host in addresses.",
			value: text(&m.TLS.ServerName),
		},
		{
			Key: "databases",
			Help: "Maps the databases to copy to their numbers in the Redis: {1: 0} copies only database 1, into " +
				"database 0. Default: all, with the same numbers.",
			value: databases{&m.Databases},
		},
		{
			Key:     "include",
			Default: "*",
			Help: "Glob patterns, as in KEYS, of the keys to copy. Locks, reference counts, node lists, registries " +
				"and sessions are never copied.",
			value: patterns(&m.Include),
		},
		{
			Key:   "exclude",
			Help:  "Glob patterns of keys not to copy, even if include matches them.",
			value: patterns(&m.Exclude),
		},
		{
			Key:   "prefix",
			Help:  "Prefix added to key names in the Redis. Patterns are matched without it.",
			value: text(&m.Prefix),
		},
		{
			Key:     "rate_limit",
			Default: "0",
			Help:    "Maximum commands per second for each group. 0 means no limit.",
			value:   count(&m.RateLimit, 0, 10_000_000),
		},
	}
}

// tlsSwitch is tls.enabled: a boolean that can also be unset.
type tlsSwitch struct{ p, declined *bool }

func (v tlsSwitch) Set(s string) error {
	*v.p, *v.declined = false, false
	if s == "" {
		return nil
	}
	err := boolean(v.p).Set(s)
	*v.declined = err == nil && !*v.p
	return err
}

func (v tlsSwitch) String() string {
	if !*v.p && !*v.declined {
		return ""
	}
	return boolean(v.p).String()
}

func (v tlsSwitch) check() error { return nil }
func (v tlsSwitch) kind() string { return boolean(v.p).kind() }

func newMirror() *Mirror {
	m := new(Mirror)
	setDefaults(m.settings())
	return m
}

// MirrorTo returns the default settings with an address.
func MirrorTo(address string) Mirror {
	m := newMirror()
	m.Addresses = []string{address}
	return *m
}

// check returns the problems that do not depend on settings outside m.
func (m *Mirror) check() (wrong Problems) {
	fail := func(key, text string) { wrong = append(wrong, Problem{Key: key, Text: text}) }
	for _, s := range m.settings() {
		wrong = append(wrong, problemsOf(s.Key, s.value.check())...)
	}

	if len(m.Addresses) == 0 {
		fail("addresses", "is not set: give the Redis as host or host:port")
	}
	if len(m.Include) == 0 {
		fail("include", "is empty, so nothing would be copied: list patterns, or remove the setting")
	}
	if m.Username != "" && m.Password == "" && m.PasswordFile == "" {
		fail("username", "needs password or password_file")
	}
	switch t := m.TLS; {
	case !t.Enabled && t != MirrorTLS{declined: t.declined}:
		fail("tls.enabled", "is not true, but other tls settings are present: enable it, or remove them")
	case (t.Cert == "") != (t.Key == ""):
		fail("tls", "is incomplete: set cert and key, or neither")
	}
	return wrong
}

// conflictsWith reports whether two regions' mirrors would delete each other's keys. Mirrors with equal
// settings do not conflict: they are one copy with one writer.
func (m *Mirror) conflictsWith(o *Mirror) bool {
	if !intersects(m.hosts(), o.hosts()) || !m.sharesDatabase(o) {
		return false
	}
	if m.Prefix == o.Prefix {
		sameKeys := slices.Equal(m.Include, o.Include) && slices.Equal(m.Exclude, o.Exclude)
		return !sameKeys || !maps.Equal(m.Databases, o.Databases)
	}
	return strings.HasPrefix(m.Prefix, o.Prefix) || strings.HasPrefix(o.Prefix, m.Prefix)
}

// sharesDatabase reports whether two mirrors write to a database of the same number.
func (m *Mirror) sharesDatabase(o *Mirror) bool {
	if m.Databases == nil || o.Databases == nil {
		return true
	}
	return intersects(slices.Collect(maps.Values(m.Databases)), slices.Collect(maps.Values(o.Databases)))
}

func intersects[T comparable](a, b []T) bool {
	return slices.ContainsFunc(a, func(x T) bool { return slices.Contains(b, x) })
}

// hosts returns the addresses with their ports.
func (m *Mirror) hosts() []string {
	list := make([]string, len(m.Addresses))
	for i, a := range m.Addresses {
		list[i] = input.WithPort(a, redisPort)
	}
	return list
}

// OwnMirror returns the mirror of this node's region, with default ports filled in, and its TLS configuration.
// The TLS configuration is nil for plain TCP; if its ServerName is empty, the dialer must set it. All results
// are nil if the region has no mirror.
func (c *Config) OwnMirror() (*Mirror, *tls.Config, error) {
	m, ok := c.Mirror[c.Region]
	if !ok {
		return nil, nil, nil
	}
	m.Addresses = m.hosts()
	if !m.TLS.Enabled {
		return &m, nil, nil
	}

	conf := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: m.TLS.ServerName}
	var err error
	if m.TLS.CA != "" {
		conf.RootCAs, err = pool(m.TLS.CA)
		if err != nil {
			return nil, nil, fmt.Errorf("mirror.%s.tls.ca: %w", c.Region, err)
		}
	}
	if m.TLS.Cert != "" {
		cert, err := keyPair(m.TLS.Cert, m.TLS.Key)
		if err != nil {
			return nil, nil, fmt.Errorf("mirror.%s.tls: %w", c.Region, err)
		}
		conf.Certificates = []tls.Certificate{cert}
	}
	return &m, conf, nil
}

// Mirrors holds the mirror settings by region.
type Mirrors map[string]Mirror

// Regions returns the names of the regions with a mirror, sorted.
func (ms Mirrors) Regions() []string { return slices.Sorted(maps.Keys(ms)) }

// Has reports whether a region has a mirror.
func (ms Mirrors) Has(region string) bool {
	_, ok := ms[region]
	return ok
}

// mirrorsValue is a YAML mapping. Flags and variables use the flow style: {us-east-1: {addresses: [10.0.0.5],
// databases: {1: 0}}}.
type mirrorsValue struct{ p *Mirrors }

func mirrors(p *Mirrors) value { return mirrorsValue{p} }

func (v mirrorsValue) Set(s string) error {
	*v.p = nil
	n, err := parseYAML([]byte(s))
	if err != nil || n == nil {
		return err
	}
	return v.setYAML(n)
}

func (v mirrorsValue) setYAML(n *yaml.Node) error {
	all := Mirrors{}
	var wrong Problems
	err := eachPair(n, func(k, settings *yaml.Node) error {
		if _, twice := all[k.Value]; twice {
			return at(k, fmt.Errorf("region %s is listed twice", k.Value))
		}
		m := newMirror()
		wrong = append(wrong, tableOf(m.settings()).read(settings, "").withPrefix(k.Value)...)
		all[k.Value] = *m
		return nil
	})
	*v.p = all
	return append(wrong, problemsOf("", err)...).errOrNil()
}

// String returns JSON, which is also valid YAML.
func (v mirrorsValue) String() string {
	if len(*v.p) == 0 {
		return ""
	}
	all := map[string]map[string]string{}
	for region, m := range *v.p {
		all[region] = map[string]string{}
		for _, s := range m.settings() {
			if text := s.value.String(); text != s.Default {
				all[region][s.Key] = text
			}
		}
	}
	text, err := json.Marshal(all)
	if err != nil {
		panic(err) // this type always encodes
	}
	return string(text)
}

func (v mirrorsValue) check() error {
	var wrong Problems
	regions := v.p.Regions()
	for i, region := range regions {
		m := (*v.p)[region]
		wrong = append(wrong, m.check().withPrefix(region)...)
		for _, other := range regions[:i] {
			if o := (*v.p)[other]; m.conflictsWith(&o) {
				wrong = append(wrong, Problem{
					Key: region + ".prefix",
					Text: "the mirror of " + other + " is in the same Redis, and each would delete the other's keys: " +
						"use different databases, prefixes that do not overlap, or identical settings",
				})
			}
		}
	}
	return wrong.errOrNil()
}

func (v mirrorsValue) kind() string { return "{REGION: {NAME: VALUE}}" }

// checkRedis validates a mirror address. It does not echo a URL, which may contain a password.
func checkRedis(s string) error {
	if strings.ContainsAny(s, "/@") {
		return errors.New("has a URL: write host:port, and give the user, password and databases as separate settings")
	}
	return checkHost(s)
}

func patterns(p *[]string) value { return items{p: p, valid: glob.Check, what: "list of patterns"} }

// databases is a mapping in the file, and written as 1=0;2=1 in a flag or variable.
type databases struct{ p *map[int]int }

func (v databases) Set(s string) error {
	*v.p = nil
	for part := range splitParts(s) {
		from, to, ok := strings.Cut(part, "=")
		if !ok {
			return fmt.Errorf("%q is not NUMBER=NUMBER", part)
		}
		if err := v.add(from, to); err != nil {
			return err
		}
	}
	return nil
}

func (v databases) setYAML(n *yaml.Node) error {
	*v.p = nil
	return eachPair(n, func(k, node *yaml.Node) error {
		to, err := stringOf(node)
		if err != nil {
			return err
		}
		return at(k, v.add(k.Value, to))
	})
}

func (v databases) add(from, to string) error {
	var pair [2]int
	for i, text := range []string{from, to} {
		n, err := strconv.Atoi(strings.TrimSpace(text))
		if err != nil {
			return fmt.Errorf("%q is not the number of a database", text)
		}
		pair[i] = n
	}
	if _, twice := (*v.p)[pair[0]]; twice {
		return fmt.Errorf("database %d is listed twice", pair[0])
	}
	if *v.p == nil {
		*v.p = map[int]int{}
	}
	(*v.p)[pair[0]] = pair[1]
	return nil
}

func (v databases) String() string {
	var parts []string
	for _, from := range slices.Sorted(maps.Keys(*v.p)) {
		parts = append(parts, fmt.Sprintf("%d=%d", from, (*v.p)[from]))
	}
	return strings.Join(parts, ";")
}

func (v databases) check() error {
	taken := map[int]int{}
	for _, from := range slices.Sorted(maps.Keys(*v.p)) {
		to := (*v.p)[from]
		other, twice := taken[to]
		switch {
		case from < 0 || from >= command.Databases:
			return fmt.Errorf("there is no database %d in the cluster, only 0 to %d", from, command.Databases-1)
		case to < 0: // only negative numbers are rejected: the upper bound depends on the Redis's configuration
			return fmt.Errorf("there is no database %d in a Redis", to)
		case twice:
			return fmt.Errorf("%d and %d both map to %d: keys with the same name would overwrite each other",
				other, from, to)
		}
		taken[to] = from
	}
	return nil
}

func (v databases) kind() string { return "{NUMBER: NUMBER}" }
