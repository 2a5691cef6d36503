package mirrortoredis

import (
	"slices"
	"strings"

	"phonond/scripts/harness/netns"
	"phonond/scripts/harness/proctest"
)

// homes maps each key prefix to the region that initially owns its keys.
var homes = map[string]string{"a:": "east", "b:": "west", "c:": "north"}

// inNamespaces returns the options for a three-region cluster whose nodes run in network namespaces.
func (l *harness) inNamespaces() (proctest.Options, error) {
	secrets, err := netns.NewSecrets(l.dir)
	if err != nil {
		return proctest.Options{}, err
	}
	l.password = secrets.Password
	var rules []string
	for prefix, region := range homes {
		rules = append(rules, prefix+"="+region)
	}
	return proctest.Options{
		Regions:  append(slices.Clone(regions), proctest.Region{Name: "north", Nodes: 2}),
		Password: l.password,
		Flags:    []string{"--placement-rules=" + strings.Join(rules, ";"), "--request-timeout=5s"},
		Host: func(node, region string) (h proctest.Host, err error) {
			if err := l.network.Add(node, "br0"); err != nil {
				return h, err
			}
			addr, err := l.network.Move(node)
			if err != nil {
				return h, err
			}
			h.Enter = l.network.Enter(node)
			h.HTTP = addr + ":8379"
			h.Move = func() (resp, cluster, gossip string, err error) {
				return addr + ":6379", addr + ":7379", addr + ":7946", nil
			}
			h.Flags, err = secrets.Flags(region, node)
			return h, err
		},
	}, nil
}

// partitionOf returns the directions to drop in order to partition a region from the others. Each node can
// still reach its target and its clients.
func (l *harness) partitionOf(region string) (list []netns.Direction) {
	for _, a := range l.Nodes() {
		for _, b := range l.Nodes() {
			if (a.Region == region) != (b.Region == region) {
				list = append(list, netns.Direction{a.ID, b.ID})
			}
		}
	}
	return list
}
