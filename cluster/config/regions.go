package config

import (
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"phonond/cluster/internal/placement"
	"phonond/cluster/shared/input"
)

// Region is a region with the peer addresses of its bootstrap nodes.
type Region struct {
	Name  string
	Hosts []string // peer addresses, as host:port
}

// Regions lists the regions in configured order. The order determines which regions count as neighbors, and
// which is the primary.
type Regions []Region

func (rs Regions) Names() []string {
	names := make([]string, len(rs))
	for i, r := range rs {
		names[i] = r.Name
	}
	return names
}

// CheckRegion returns an error if name is not a valid region name.
func CheckRegion(name string) error {
	if name == "" || name == placement.System {
		return fmt.Errorf("a region cannot be named %q", name)
	}
	return checkName(name)
}

// add appends a region. Hosts without a port get [ClusterPort].
func (rs *Regions) add(name string, hosts []string) error {
	if err := CheckRegion(name); err != nil {
		return err
	}
	if slices.Contains(rs.Names(), name) {
		return fmt.Errorf("region %s is listed twice", name)
	}
	r := Region{Name: name}
	for _, h := range hosts {
		if err := checkHost(h); err != nil {
			return fmt.Errorf("region %s: %w", name, err)
		}
		r.Hosts = append(r.Hosts, input.WithPort(h, ClusterPort))
	}
	*rs = append(*rs, r)
	return nil
}

// regionsValue is a mapping of lists in the file, and written as us-east-1=h1:7379,h2;us-west-1=h3 in a
// flag or variable.
type regionsValue struct{ p *Regions }

func regions(p *Regions) value { return regionsValue{p} }

func (v regionsValue) Set(s string) error {
	var rs Regions
	for part := range splitParts(s) {
		name, hosts, ok := strings.Cut(part, "=")
		if !ok {
			return fmt.Errorf("%q is not REGION=HOST,HOST", part)
		}
		var l []string
		if err := list(&l).Set(hosts); err != nil {
			return fmt.Errorf("region %s: %w", name, err)
		}
		if err := rs.add(strings.TrimSpace(name), l); err != nil {
			return err
		}
	}
	*v.p = rs
	return nil
}

func (v regionsValue) setYAML(n *yaml.Node) error {
	var rs Regions
	err := eachPair(n, func(k, node *yaml.Node) error {
		hosts, err := stringsOf(node)
		if err != nil {
			return err
		}
		return at(k, rs.add(k.Value, hosts))
	})
	if err == nil {
		*v.p = rs
	}
	return err
}

func (v regionsValue) String() string {
	var parts []string
	for _, r := range *v.p {
		parts = append(parts, r.Name+"="+strings.Join(r.Hosts, ","))
	}
	return strings.Join(parts, ";")
}

func (v regionsValue) check() error {
	owner := map[string]string{}
	for _, r := range *v.p {
		for _, h := range r.Hosts {
			if other, twice := owner[h]; twice {
				return fmt.Errorf("%s is listed twice, in %s and %s", h, other, r.Name)
			}
			owner[h] = r.Name
		}
	}
	return nil
}

func (v regionsValue) kind() string { return "REGION=HOST,HOST;REGION=HOST" }

// splitParts splits s at semicolons, dropping trailing empty parts.
func splitParts(s string) func(func(string) bool) {
	s = strings.TrimRight(s, "; ")
	if s == "" {
		return func(func(string) bool) {}
	}
	return strings.SplitSeq(s, ";")
}
