package health

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
)

// TrustedPort describes a node's port for trusted networks. It is zero if the node has none.
type TrustedPort struct {
	Listen   string   `json:"listen"`
	Networks []string `json:"networks"` // sorted
	User     string   `json:"user,omitempty"`
	Refusal  string   `json:"refusal,omitempty"` // why the port refuses even the clients in Networks
}

// policy describes what must be equal on all nodes. The host that a node listens on may be its own.
func (p *TrustedPort) policy() string {
	if len(p.Networks) == 0 {
		return "none"
	}
	_, port, _ := net.SplitHostPort(p.Listen)
	text := "port " + port + " for " + strings.Join(p.Networks, ", ")
	if p.User != "" {
		text += " as " + p.User
	}
	return text
}

// TrustedPortWarnings says which trusted ports refuse all clients, and how the nodes' ports differ.
func (reports NodeReports) TrustedPortWarnings() (list []string) {
	byPolicy, byRefusal := map[string][]string{}, map[string][]string{}
	for _, node := range slices.Sorted(maps.Keys(reports)) {
		if reports[node].Starting != "" {
			continue
		}
		p := reports[node].Trusted
		byPolicy[p.policy()] = append(byPolicy[p.policy()], node)
		if p.Refusal != "" {
			byRefusal[p.Refusal] = append(byRefusal[p.Refusal], node)
		}
	}

	for _, why := range slices.Sorted(maps.Keys(byRefusal)) {
		list = append(list, fmt.Sprintf("the trusted port refuses all clients on %s: %s", strings.Join(byRefusal[why], ", "), why))
	}
	if len(byPolicy) > 1 {
		var kinds []string
		for policy, nodes := range byPolicy {
			kinds = append(kinds, strings.Join(nodes, ", ")+": "+policy)
		}
		slices.Sort(kinds)
		list = append(list, fmt.Sprintf(
			"the nodes' trusted ports differ (%s), so a client may be refused after a failover: give them the same resp.trusted_* settings",
			strings.Join(kinds, "; ")))
	}
	return list
}
