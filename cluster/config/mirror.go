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

	"phonond/fsm"
	"phonond/redisproto/glob"
)

// Mirror has the settings of one region's mirror: a Redis that gets copies of cached payloads.
type Mirror struct {
	// Addresses are host or host:port. The node uses the first of them that answers as a master. No
	// default.
	Addresses []string
	// Username is the user of the Redis. Without one, it is the Redis's default user. Default none.
	Username string
	// Password is the user's password. Default none.
	Password Secret
	// PasswordFile is a file with the password. Only nodes of the region read it. Default none.
	PasswordFile string
	TLS          MirrorTLS
	// Databases maps the numbers of the databases to copy to those in the Redis. Without it, all
	// databases are copied to the same numbers. Default none.
	Databases map[int]int
	// Include has patterns, as for KEYS, of the keys to copy. Default *.*.
	Include []string
	// Exclude has patterns of keys that are not copied even if Include matches them. Default none.
	Exclude []string
	// Prefix is added in front of the names of keys. Default none.
	Prefix string
	// RateLimit is the highest number of commands a second for each group. 0 means no limit. Default 0.
	RateLimit int
}

// MirrorTLS configures TLS to the Redis.
type MirrorTLS struct {
	// Enabled turns TLS on. Default false.
	Enabled bool
	// CA is a PEM file with the authorities of the Redis's certificate. Without it, those of the system
	// are used. Default none.
	CA string
	// Cert is a PEM file with a client certificate. Default none.
	Cert string
	// Key is a PEM file with the client certificate's key. Default none.
	Key string
	// ServerName is the name in the Redis's certificate. Without it, that is the host in Addresses.
	// Default none.
	ServerName string
}

// redisPort is the port of addresses without a port.
const redisPort = "6379"

// settings returns the table of settings for one region's mirror. Their values are the fields of m.
func (m *Mirror) settings() []Setting {
	return []Setting{
		{"addresses", "", "The addresses of the Redis and of its replicas. The node uses the first of them that answers as a master. The port is 6379 if an " +
			"address has none.",
			items{p: &m.Addresses, valid: checkRedis, what: "list of host or host:port"}},
		{"username", "", "The user of the Redis. Default: its default user.", text(&m.Username)},
		{"password", "", "The user's password.", secret(&m.Password)},
		{"password_file", "", "A file with the password, instead of password. Only nodes of the region read it. Other users must not be able to read it.", text(&m.PasswordFile)},
		{"tls.enabled", "false", "Whether to connect with TLS.", boolean(&m.TLS.Enabled)},
		{"tls.ca", "", "The authorities that sign the Redis's certificate, a PEM file. Default: those that the system trusts.", text(&m.TLS.CA)},
		{"tls.cert", "", "A client certificate, a PEM file.", text(&m.TLS.Cert)},
		{"tls.key", "", "The client certificate's key, a PEM file. Other users must not be able to read it.", text(&m.TLS.Key)},
		{"tls.server_name", "", "The name in the Redis's certificate. Default: the host in addresses.", text(&m.TLS.ServerName)},
		{"databases", "", "The databases to copy, and their numbers in the Redis: {1: 0} copies only database 1, to database 0. Default: all, to the same numbers.", databases{&m.Databases}},
		{"include", "*.*", "Patterns, as for KEYS, of the keys to copy. The default matches keys with a dot, such as those of phonon's updates and models, " +
			"but not those of a Go cache whose prefix and names have no dot. Locks, " +
			"counts, node lists, registries and sessions are never copied.", patterns(&m.Include)},
		{"exclude", "", "Patterns of keys that are not copied even if include matches them.", patterns(&m.Exclude)},
		{"prefix", "", "A text that is added in front of the names of keys in the Redis. Patterns are compared without it.", text(&m.Prefix)},
		{"rate_limit", "0", "The highest number of commands a second for each group. 0 means no limit.", count(&m.RateLimit, 0, 10_000_000)},
	}
}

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

// check returns the mistakes that do not depend on other settings.
func (m *Mirror) check() (wrong Problems) {
	fail := func(key, text string) { wrong = append(wrong, Problem{Key: key, Text: text}) }
	for _, s := range m.settings() {
		wrong = append(wrong, problemsOf(s.Key, s.value.check())...)
	}
	if len(m.Addresses) == 0 {
		fail("addresses", "is not set: name the Redis, host or host:port")
	}
	if len(m.Include) == 0 {
		fail("include", "is empty, so that nothing would be copied: name patterns, or remove the line")
	}
	if m.Username != "" && m.Password == "" && m.PasswordFile == "" {
		fail("username", "needs password or password_file")
	}
	switch t := m.TLS; {
	case !t.Enabled && t != MirrorTLS{}:
		fail("tls.enabled", "is not true, but other settings of tls are there: set it, or remove them")
	case (t.Cert == "") != (t.Key == ""):
		fail("tls", "is incomplete: set cert and key, or neither")
	}
	return wrong
}

// conflictsWith reports whether the mirrors of two regions would delete each other's keys. Mirrors with equal
// settings do not clash: they are one copy, which one node writes.
func (m *Mirror) conflictsWith(o *Mirror) bool {
	if !intersects(m.hosts(), o.hosts()) ||
		m.Databases != nil && o.Databases != nil && !intersects(slices.Collect(maps.Values(m.Databases)), slices.Collect(maps.Values(o.Databases))) {
		return false
	}
	if m.Prefix == o.Prefix {
		return !maps.Equal(m.Databases, o.Databases) || !slices.Equal(m.Include, o.Include) || !slices.Equal(m.Exclude, o.Exclude)
	}
	return strings.HasPrefix(m.Prefix, o.Prefix) || strings.HasPrefix(o.Prefix, m.Prefix)
}

func intersects[T comparable](a, b []T) bool {
	return slices.ContainsFunc(a, func(x T) bool { return slices.Contains(b, x) })
}

// hosts returns the addresses with their ports.
func (m *Mirror) hosts() []string {
	list := make([]string, len(m.Addresses))
	for i, a := range m.Addresses {
		list[i] = withPort(a, redisPort)
	}
	return list
}

// OwnMirror returns the mirror of this node's region, with a port in each address, and its TLS
// configuration. The latter is nil for plain TCP; its ServerName may be empty, and then the dialler has
// to set the host. Without a mirror everything is nil.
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
		if conf.RootCAs, err = pool(m.TLS.CA); err != nil {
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

// Mirrors has the mirrors by region.
type Mirrors map[string]Mirror

// Regions returns the names of the regions with a mirror, sorted.
func (ms Mirrors) Regions() []string { return slices.Sorted(maps.Keys(ms)) }

// Has reports whether a region has a mirror.
func (ms Mirrors) Has(region string) bool {
	_, ok := ms[region]
	return ok
}

// mirrorsValue is a mapping in the file. In a flag or variable it is written the same way, on one line:
// {us-east-1: {addresses: [10.0.0.5], databases: {1: 0}}}.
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
				wrong = append(wrong, Problem{Key: region + ".prefix", Text: "the mirror of " + other + " is in the same Redis, and each would delete the other's keys: " +
					"give them other databases, prefixes of which neither begins with the other, or the same settings"})
			}
		}
	}
	return wrong.errOrNil()
}

func (v mirrorsValue) kind() string { return "{REGION: {NAME: VALUE}}" }

// checkRedis does not quote a URL in its error, because that may have a password.
func checkRedis(s string) error {
	if strings.ContainsAny(s, "/@") {
		return errors.New("has a URL: write host:port, and what else is in it as settings of their own")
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
		case from < 0 || from >= fsm.Databases:
			return fmt.Errorf("there is no database %d in the cluster, only 0 to %d", from, fsm.Databases-1)
		case to < 0: // the highest number depends on the configuration of the Redis
			return fmt.Errorf("there is no database %d in a Redis", to)
		case twice:
			return fmt.Errorf("%d and %d both go to %d: keys of the same name would replace each other", other, from, to)
		}
		taken[to] = from
	}
	return nil
}

func (v databases) kind() string { return "{NUMBER: NUMBER}" }
