package config

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v3"

	"phonond/redisproto/acl"
)

// This file parses and checks the settings of the trusted port.

// maxNetworks limits a list of networks, which is searched for each new connection.
const maxNetworks = 1024

// Networks lists IP networks or addresses, separated by commas or spaces: "10.1.0.0/16, fd00::/8, 10.2.0.7".
type Networks string

// Prefixes returns the networks sorted, with mapped IPv4 addresses as IPv4. It returns nil if the list is invalid.
func (n Networks) Prefixes() []netip.Prefix {
	list, _ := n.parse() // Validate reports the error
	return list
}

// Strings returns [Networks.Prefixes] as text.
func (n Networks) Strings() (list []string) {
	for _, p := range n.Prefixes() {
		list = append(list, p.String())
	}
	return list
}

func (n Networks) parse() (list []netip.Prefix, err error) {
	items := strings.FieldsFunc(string(n), func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
	if len(items) > maxNetworks {
		return nil, fmt.Errorf("lists %d networks, at most %d are supported: use wider ones", len(items), maxNetworks)
	}
	for _, item := range items {
		p, err := parseNetwork(item)
		if err != nil {
			return nil, err
		}
		list = append(list, p)
	}
	slices.SortFunc(list, netip.Prefix.Compare)
	if coversEveryAddress(list) {
		return nil, errEveryAddress
	}
	return slices.Compact(list), nil
}

var errEveryAddress = errors.New("covers every address, and the port needs no password: " +
	"list only your workers' networks, such as 10.1.0.0/16")

// mappedBits is the length of the prefix that maps IPv4 addresses into IPv6.
const mappedBits = 96

func parseNetwork(s string) (netip.Prefix, error) {
	p, err := netip.ParsePrefix(s)
	if ip, ipErr := netip.ParseAddr(s); ipErr == nil && ip.Zone() == "" && !ip.IsUnspecified() {
		p, err = ip.Prefix(ip.BitLen())
	}
	switch {
	case err != nil, p.Addr().Is4In6() && p.Bits() < mappedBits:
		return p, fmt.Errorf("%.60q is not a network: write it like 10.1.0.0/16, fd00:1::/64 or 10.1.0.7", s)
	case p.Bits() == 0:
		return p, errEveryAddress
	case p != p.Masked(): // a slip such as 10.1.0.7/3 for /32 would trust far too much
		return p, fmt.Errorf("%s has host bits set: write %s for the network, or %s for one machine", s, p.Masked(), p.Addr())
	case p.Addr().Is4In6():
		return netip.PrefixFrom(p.Addr().Unmap(), p.Bits()-mappedBits), nil
	}
	return p, nil
}

// coversEveryAddress reports whether sorted networks add up to all of IPv4 or IPv6, as 0.0.0.0/1 and 128.0.0.0/1 do.
func coversEveryAddress(sorted []netip.Prefix) bool {
	parent := func(p netip.Prefix) netip.Prefix { return netip.PrefixFrom(p.Addr(), p.Bits()-1).Masked() }
	var merged []netip.Prefix // disjoint; two halves are replaced by their whole
	for _, p := range sorted {
		if len(merged) > 0 && merged[len(merged)-1].Overlaps(p) {
			continue
		}
		for len(merged) > 0 && parent(merged[len(merged)-1]) == parent(p) {
			p, merged = parent(p), merged[:len(merged)-1]
		}
		if p.Bits() == 0 {
			return true
		}
		merged = append(merged, p)
	}
	return false
}

// networks is the value of a [Networks] setting, which the file may also give as a sequence.
type networks struct{ p *Networks }

func (v networks) Set(s string) error {
	*v.p = Networks(s)
	return nil
}

func (v networks) setYAML(n *yaml.Node) error {
	list, err := stringsOf(n)
	*v.p = Networks(strings.Join(list, ","))
	return err
}

func (v networks) check() error {
	_, err := v.p.parse()
	return err
}

func (v networks) String() string { return string(*v.p) }
func (networks) kind() string     { return "list of networks" }

func userName(p *string) value {
	return optional(scalar[string]{p: p, parse: verbatim, format: strings.Clone, valid: acl.CheckName, what: "text"})
}

// checkTrusted checks that the trusted port has both of its required settings, or no setting at all.
func (c *Config) checkTrusted(v *Problems) {
	switch r := &c.RESP; {
	case r.TrustedListen != "" && len(r.TrustedNetworks.Prefixes()) == 0:
		v.fail("resp.trusted_networks",
			"is not set, but resp.trusted_listen is: list the networks that need no password, such as 10.1.0.0/16, or remove both")
	case r.TrustedListen == "" && r.TrustedNetworks != "":
		v.fail("resp.trusted_listen",
			"is not set, but resp.trusted_networks is: specify an address such as 0.0.0.0:6380, or remove the networks")
	case r.TrustedListen == "" && r.TrustedUser != "":
		v.fail("resp.trusted_user", "needs resp.trusted_listen and resp.trusted_networks: set both, or remove it")
	}
}

// describeTrusted returns the line of "config check" on the trusted port.
func (r *RESP) describeTrusted() string {
	text := fmt.Sprintf("the trusted port %s serves %s without a password or TLS",
		r.TrustedListen, strings.Join(r.TrustedNetworks.Strings(), ", "))
	if r.TrustedUser != "" {
		text += ", as the user " + r.TrustedUser
	}
	return text
}
