package config

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"phonond/cluster/internal/placement"
)

// Placement is the placement of keys that match no rule.
type Placement string

const (
	// PlacementPrimary places such keys in the first region that is not a witness.
	PlacementPrimary Placement = "primary"
	// PlacementSpread spreads such keys over all regions by slot.
	PlacementSpread Placement = "spread"
)

// Rule places the keys whose tag starts with Prefix in Region. An empty Region spreads them over all regions, and
// "everywhere" makes them readable in every region.
type Rule struct{ Prefix, Region string }

// Rules are placement rules.
type Rules []Rule

// add appends a rule. It leaves the keyword spread unresolved, because a region may have that name and only
// [Config.Normalize] knows the regions.
func (rs *Rules) add(prefix, region string) error {
	region = strings.TrimSpace(region)
	if region == "" {
		return fmt.Errorf("the rule for %q names no region: name one, or write %s", prefix, PlacementSpread)
	}
	*rs = append(*rs, Rule{Prefix: prefix, Region: region})
	return nil
}

// Set parses rules such as eu:=eu-west-1;archive:=us-west-1. A prefix that contains a semicolon can be given
// only in the file.
func (rs *Rules) Set(s string) error {
	var found Rules
	for part := range splitParts(s) {
		i := strings.LastIndexByte(part, '=') // a prefix may contain '=', but a region may not
		if i < 0 {
			return fmt.Errorf("%q is not PREFIX=REGION", part)
		}
		if err := found.add(strings.TrimSpace(part[:i]), part[i+1:]); err != nil {
			return err
		}
	}
	*rs = found
	return nil
}

// Sorted returns the rules in the order of their prefixes.
func (rs Rules) Sorted() Rules {
	return slices.SortedFunc(slices.Values(rs), func(a, b Rule) int { return strings.Compare(a.Prefix, b.Prefix) })
}

// String returns the rules in the form that Set parses.
func (rs Rules) String() string {
	var parts []string
	for _, r := range rs {
		region := r.Region
		if region == "" {
			region = string(PlacementSpread)
		}
		parts = append(parts, r.Prefix+"="+region)
	}
	return strings.Join(parts, ";")
}

// rulesValue is a mapping in the file, and has the form of [Rules.Set] in a flag or variable.
type rulesValue struct{ p *Rules }

func rules(p *Rules) value { return rulesValue{p} }

func (v rulesValue) Set(s string) error { return v.p.Set(s) }
func (v rulesValue) String() string     { return v.p.String() }
func (v rulesValue) kind() string       { return "PREFIX=REGION;PREFIX=REGION" }

func (v rulesValue) setYAML(n *yaml.Node) error {
	var found Rules
	err := eachPair(n, func(k, node *yaml.Node) error {
		region, err := stringOf(node)
		if err != nil {
			return err
		}
		return at(k, found.add(k.Value, region))
	})
	if err == nil {
		*v.p = found
	}
	return err
}

func (v rulesValue) check() error {
	if n := len(*v.p); n > placement.MaxRules {
		return fmt.Errorf("there are %d rules, at most %d are supported", n, placement.MaxRules)
	}

	seen := map[Rule]bool{}
	for _, r := range *v.p {
		// A prefix may have two rules: one that names a region, and one that says "everywhere".
		ruleKey := Rule{Prefix: r.Prefix}
		if strings.EqualFold(r.Region, placement.Everywhere) {
			ruleKey.Region = placement.Everywhere
		}
		switch {
		case r.Prefix == "":
			return errors.New("a rule has an empty prefix, which would match every key: remove it, and use default_placement instead")
		case seen[ruleKey]:
			return fmt.Errorf("there are two rules for %q: keep one", r.Prefix)
		}
		seen[ruleKey] = true
	}
	return nil
}

// CheckNew returns an error if a rule has a prefix that [TrapIn] objects to. It is for the rules of a new cluster: an
// existing one may have such a rule, and its nodes must still start.
func (rs Rules) CheckNew() error {
	for _, r := range rs {
		if trap := TrapIn(r.Prefix); trap != "" {
			return errors.New("placement_rules: " + trap)
		}
	}
	return nil
}

// TrapIn returns a warning if prefix looks right but matches almost no keys, and "" otherwise.
func TrapIn(prefix string) string {
	if _, tag, braces := strings.Cut(prefix, "{"); braces {
		write := "the start of the tag"
		tag, _, _ = strings.Cut(tag, "}")
		if tag != "" {
			write = strconv.Quote(tag)
		}
		return fmt.Sprintf("%q never matches keys with a {hash tag}, because rules compare only the tag: write %s",
			prefix, write)
	}
	if plain := strings.TrimRight(prefix, "*"); plain == "" && prefix != "" {
		return fmt.Sprintf("%q is not a prefix: to place all keys without a rule, set the default placement", prefix)
	} else if plain != prefix {
		return fmt.Sprintf("%q matches only keys with a literal *, because a prefix is not a pattern: write %q",
			prefix, plain)
	}
	return ""
}

// Normalize fixes the case of region names, resolves the keyword spread in rules, and disables the default HTTP
// port if another listener is configured on it. [Load] calls it; code that builds a Config by hand must call it
// before [Config.Validate].
func (c *Config) Normalize() {
	c.Region = c.canonicalRegion(c.Region)
	c.WitnessRegions = slices.Clone(c.WitnessRegions)
	for i, w := range c.WitnessRegions {
		c.WitnessRegions[i] = c.canonicalRegion(w)
	}

	c.PlacementRules = slices.Clone(c.PlacementRules)
	for i := range c.PlacementRules {
		r := &c.PlacementRules[i]
		r.Region = c.canonicalRegion(r.Region)
		if strings.EqualFold(r.Region, placement.Everywhere) && !slices.Contains(c.Regions.Names(), r.Region) {
			r.Region = placement.Everywhere
		}
		if strings.EqualFold(r.Region, string(PlacementSpread)) && !slices.Contains(c.Regions.Names(), r.Region) {
			r.Region = ""
		}
	}

	c.legacyYieldHTTPPort()
}

// canonicalRegion returns the one region whose name equals name, ignoring case and surrounding spaces. Without
// a unique match, it returns name.
func (c *Config) canonicalRegion(name string) string {
	name = strings.TrimSpace(name)
	var like []string
	for _, r := range c.Regions.Names() {
		if r == name {
			return r
		}
		if strings.EqualFold(r, name) {
			like = append(like, r)
		}
	}
	if len(like) == 1 {
		return like[0]
	}
	return name
}
