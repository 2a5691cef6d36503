package config

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"phonond/cluster/internal/placement"
)

const threeRegions = `
node: a
region: us-east-1
data_dir: /nowhere
regions:
  us-east-1: ["127.0.0.1:7379", "127.0.0.1:7380"]
  eu-west-1: ["127.0.0.1:7381", "127.0.0.1:7382"]
  witness: ["127.0.0.1:7383"]
witness_regions: [witness]
`

func TestLoadNormalizesPlacementSettings(t *testing.T) {
	rules := func(pairs ...string) (rs Rules) {
		for i := 0; i < len(pairs); i += 2 {
			rs = append(rs, Rule{Prefix: pairs[i], Region: pairs[i+1]})
		}
		return rs
	}
	for _, tt := range []struct {
		text  string
		rules Rules
		by    Placement
	}{
		{"", nil, ""},
		{"default_placement: primary", nil, PlacementPrimary},
		{"default_placement: ' Spread '", nil, PlacementSpread},
		{`placement_rules: {"eu:": eu-west-1, "jobs:": spread}`, rules("eu:", "eu-west-1", "jobs:", ""), ""},
		{`placement_rules: {"eu:": " EU-West-1", "jobs:": Spread}`, rules("eu:", "eu-west-1", "jobs:", ""), ""},
		{`placement_rules: "eu: = EU-WEST-1 ; jobs:= SPREAD"`, rules("eu:", "eu-west-1", "jobs:", ""), ""},
	} {
		c, err := loadText(t, threeRegions+tt.text)
		if err != nil {
			t.Errorf("%s: %v", tt.text, err)
			continue
		}
		if fmt.Sprint(c.PlacementRules) != fmt.Sprint(tt.rules) || c.DefaultPlacement != tt.by {
			t.Errorf("%s: rules = %v, default placement = %q", tt.text, c.PlacementRules, c.DefaultPlacement)
		}
		var again Rules
		if err := again.Set(c.PlacementRules.String()); err != nil {
			t.Errorf("%s: Set(%q): %v", tt.text, c.PlacementRules.String(), err)
		}
	}
}

// If a region is named spread, the word in a rule means that region, as it did before it became a keyword.
func TestRegionNamedSpreadTakesPrecedenceOverPlacementKeyword(t *testing.T) {
	c, err := loadText(t, strings.ReplaceAll(threeRegions, "eu-west-1", "spread")+`placement_rules: {"eu:": spread}`)
	if err != nil || c.PlacementRules[0].Region != "spread" {
		t.Errorf("rules = %v, %v; want the region named spread", c.PlacementRules, err)
	}
}

func TestPlacementErrorsSuggestAFix(t *testing.T) {
	many := strings.Repeat("x", placement.MaxRules+1)
	var all []string
	for i := range many {
		all = append(all, fmt.Sprintf("%d=us-east-1", i))
	}
	for text, want := range map[string]string{
		"default_placement: all":       `default_placement: "all" is not primary or spread`,
		"default_placement: eu-west-1": `default_placement: "eu-west-1" is not primary or spread`,
		`placement_rules: {"eu:": mars}`: `"eu:" goes to "mars", which is not in regions: ` +
			`name one of us-east-1, eu-west-1, or write spread`,
		`placement_rules: {"eu:": witness}`: `"eu:" goes to witness, a witness region, which owns no keys: ` +
			`name one of us-east-1, eu-west-1, or write spread`,
		`placement_rules: {"eu:": ""}`:                   `the rule for "eu:" names no region: name one, or write spread`,
		`placement_rules: {"": eu-west-1}`:               "use default_placement",
		`placement_rules: "eu:=eu-west-1;eu:=us-east-1"`: `there are two rules for "eu:": keep one`,
		"placement_rules: " + strings.Join(all, ";"):     "there are 257 rules, at most 256",
	} {
		_, err := loadText(t, threeRegions+text)
		if !errors.As(err, new(Problems)) || !strings.Contains(err.Error(), want) {
			t.Errorf("%.60s: %v, want %q", text, err, want)
		}
	}
}
