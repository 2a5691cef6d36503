package config

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"phonond/cluster/internal/placement"
	"phonond/cluster/shared/input"
)

// maxGossipKeys limits the number of gossip keys. A rotation needs two, and old ones may linger. An
// undecryptable packet is tried with every key.
const maxGossipKeys = 8

// Validate returns all errors as [Problems], or nil. It reads no files: [Config.ClusterTLS], [Config.RESPTLS]
// and [Config.OwnMirror] check the certificates.
func (c *Config) Validate() error {
	var v Problems
	for _, s := range c.settings() {
		for _, p := range problemsOf(s.Key, hintTrailingPeriod(s.value.String(), s.value.check())) {
			v.fail(p.Key, "%s", p.Text)
		}
	}
	c.checkTopology(&v)
	c.checkListeners(&v)
	c.checkSentinel(&v)
	c.checkTrusted(&v)
	c.checkSecurity(&v)
	return v.errOrNil()
}

func (ps *Problems) fail(key, format string, args ...any) {
	// Report only the first problem of each setting; later ones may be its consequences.
	if !slices.ContainsFunc(*ps, func(p Problem) bool { return p.Key == key }) {
		*ps = append(*ps, Problem{Key: key, Text: fmt.Sprintf(format, args...)})
	}
}

// checkTopology checks the regions, that they include this node, and that they can meet the survival goal.
func (c *Config) checkTopology(v *Problems) {
	if c.DataDir == "" {
		v.fail("data_dir", "is not set: specify this node's data directory")
	}
	if c.Region == "" {
		v.fail("region", "is not set: specify this node's region")
	}
	if c.Cluster.Name == "" {
		v.fail("cluster.name", "is empty: name the cluster")
	}
	if len(c.Regions) == 0 {
		v.fail("regions", "is not set: list each region's nodes")
		return
	}

	c.checkKeyOwners(v)

	i := slices.IndexFunc(c.Regions, func(r Region) bool { return r.Name == c.Region })
	if c.Region != "" && i < 0 {
		v.fail("region", "%s is not in regions: %v", c.Region, c.Regions.Names())
	} else if i >= 0 && !slices.Contains(c.Regions[i].Hosts, c.ClusterAddr()) {
		v.fail("regions",
			"%s does not list this node, %s: add it there, or set cluster.advertise to the address under which it is listed",
			c.Region, c.ClusterAddr())
	}

	_, err := c.plan()
	switch {
	case errors.Is(err, placement.ErrImpossible):
		v.fail("survival_goal", "%v, or choose the goal %q", err, GoalNode)
	case err != nil:
		v.fail("regions", "%v", err)
	}
}

// checkKeyOwners checks that some region owns keys, and that rules and mirrors name only such regions.
func (c *Config) checkKeyOwners(v *Problems) {
	for _, w := range c.WitnessRegions {
		if !slices.Contains(c.Regions.Names(), w) {
			v.fail("witness_regions", "%s is not in regions", w)
		}
	}
	if len(c.Homes()) == 0 {
		v.fail("witness_regions", "lists every region, leaving none to own keys: remove one")
	}
	for _, r := range c.PlacementRules {
		homes := c.Homes()
		switch {
		case r.Region == "", r.Region == placement.Everywhere, slices.Contains(homes, r.Region):
		case slices.Contains(c.WitnessRegions, r.Region):
			v.fail("placement_rules",
				"%q goes to %s, a witness region, which owns no keys: name one of %s, or write %s or %s",
				r.Prefix, r.Region, strings.Join(homes, ", "), PlacementSpread, placement.Everywhere)
		default:
			v.fail("placement_rules", "%q goes to %q, which is not in regions: name one of %s, or write %s or %s",
				r.Prefix, r.Region, strings.Join(homes, ", "), PlacementSpread, placement.Everywhere)
		}
	}
	for _, r := range c.Mirror.Regions() {
		if homes := c.Homes(); !slices.Contains(homes, r) {
			v.fail("mirror."+r, "%s is not one of the regions that own keys: %v", r, homes)
		}
	}
}

// Homes returns the regions that can own keys, in order. The first is the primary region.
func (c *Config) Homes() []string {
	return slices.DeleteFunc(c.Regions.Names(), func(r string) bool { return slices.Contains(c.WitnessRegions, r) })
}

// RegionLoss says in one line what the loss of each region does to a new cluster with these settings. It returns an
// error if the nodes cannot meet the survival goal.
func (c *Config) RegionLoss() (string, error) {
	p, err := c.plan()
	if err != nil {
		return "", err
	}
	return p.RegionLoss(func(group string) bool {
		byRule := slices.ContainsFunc(c.PlacementRules, func(r Rule) bool { return r.Region == group || r.Region == "" })
		return group == c.Homes()[0] || byRule || c.DefaultPlacement == PlacementSpread
	}), nil
}

// plan computes the replica placement of a new cluster, using addresses as node ids.
func (c *Config) plan() (placement.Placement, error) {
	var nodes []placement.Node
	for _, r := range c.Regions {
		for _, h := range r.Hosts {
			_, mirror := c.Mirror[r.Name]
			nodes = append(nodes, placement.Node{
				ID:      h,
				Region:  r.Name,
				Witness: slices.Contains(c.WitnessRegions, r.Name),
				Mirror:  mirror,
			})
		}
	}
	return placement.Plan(nodes, c.Homes(), placement.Goal(c.SurvivalGoal))
}

// checkListeners checks that the ports do not conflict, and that other nodes can reach this one.
func (c *Config) checkListeners(v *Problems) {
	listen := []struct{ key, addr string }{ // an empty address, or Off, conflicts with no other listener
		{"resp.listen", c.RESP.Listen},
		{"cluster.listen", c.Cluster.Listen},
		{"gossip.listen", c.Gossip.Listen},
		{"resp.replica_listen", c.RESP.ReplicaListen},
		{"http.listen", c.HTTP.Listen},
		{"sentinel.listen", c.Sentinel.Listen},
		{"resp.trusted_listen", c.RESP.TrustedListen},
	}
	for i, a := range listen {
		for _, b := range listen[:i] {
			if overlap(a.addr, b.addr) {
				v.fail(a.key, "%s is taken by %s: choose another port", a.addr, b.key)
			}
		}
	}

	if host, _, err := net.SplitHostPort(c.Cluster.Listen); err == nil && anyHost(host) && c.Cluster.Advertise == "" {
		v.fail("cluster.advertise",
			"is not set, and cluster.listen is a wildcard address: specify the address that peers dial")
	}
}

// checkSentinel checks that the Sentinel settings can take effect.
func (c *Config) checkSentinel(v *Problems) {
	switch s := c.Sentinel; {
	case len(s.Names) == 0 || slices.Contains(s.Names, ""):
		v.fail("sentinel.names", "is empty or has an empty name: specify a master name, such as mymaster")
	case s.Replicas && (s.Listen == Off || c.RESP.ReplicaListen == ""):
		v.fail("sentinel.replicas", "needs sentinel.listen and resp.replica_listen")
	}
}

// overlap reports whether two listeners with these addresses would conflict.
func overlap(a, b string) bool {
	hostA, portA, errA := net.SplitHostPort(a)
	hostB, portB, errB := net.SplitHostPort(b)
	return errA == nil && errB == nil && portA == portB && (hostA == hostB || anyHost(hostA) || anyHost(hostB))
}

// checkSecurity checks that ports reachable from the network are protected.
func (c *Config) checkSecurity(v *Problems) {
	tls := c.Cluster.TLS
	given := len(slices.DeleteFunc([]string{tls.Cert, tls.Key, tls.CA}, func(s string) bool { return s == "" }))
	switch {
	case given == 0 && !input.Loopback(c.Cluster.Listen):
		v.fail("cluster.tls",
			"is not set, and %s can be reached from other machines: set cert, key and ca, or listen on 127.0.0.1",
			c.Cluster.Listen)
	case given != 0 && given != 3:
		v.fail("cluster.tls", "is incomplete: set cert, key and ca")
	case given == 3 && c.Node == "":
		v.fail("node", "is not set, but cluster.tls requires it, because the certificate carries it (%s)",
			c.Identity("NODE").URI())
	}

	switch r := c.RESP.TLS; {
	case (r.Cert == "") != (r.Key == ""):
		v.fail("resp.tls", "is incomplete: set cert and key")
	case r.ClientCA != "" && r.Cert == "":
		v.fail("resp.tls.client_ca", "needs resp.tls.cert and resp.tls.key")
	}

	if len(c.Gossip.Keys) == 0 && c.Gossip.KeysFile == "" && !input.Loopback(c.Gossip.Listen) {
		v.fail("gossip.keys", "is not set, and %s can be reached from other machines: generate a key for all nodes with \"openssl rand -base64 32\", or listen on 127.0.0.1",
			c.Gossip.Listen)
	}

	own := c.Mirror[c.Region]
	for _, a := range own.hosts() {
		viaLoopback := input.Loopback(a) && overlap(a, c.RESP.Listen)
		if a == c.RESP.Listen || a == c.RESPAddr() || viaLoopback {
			v.fail("mirror."+c.Region+".addresses",
				"%s is this node's own client address: specify the address of the Redis", a)
		}
	}

	if n := len(c.Gossip.Keys); n > maxGossipKeys {
		v.fail("gossip.keys", "there are %d, at most %d are supported", n, maxGossipKeys)
	}
	if _, err := c.GossipKeys(); err != nil {
		v.fail("gossip.keys", "%v", err)
	}
}

// GossipKeys returns the decoded gossip keys. The first is for encrypting.
func (c *Config) GossipKeys() ([][]byte, error) {
	var keys [][]byte
	for i, s := range c.Gossip.Keys {
		k, err := gossipKey(s)
		if err != nil {
			return nil, fmt.Errorf("key %d %w", i+1, err)
		}
		keys = append(keys, k)
	}
	return keys, nil
}

// gossipKey decodes a key. The error text has no subject ("is not base64"); the caller adds it.
func gossipKey(s string) ([]byte, error) {
	k, err := base64.StdEncoding.DecodeString(s)
	switch {
	case err != nil: // do not return the decoder's error, which would leak part of the key
		return nil, errors.New("is not base64")
	case len(k) != 16 && len(k) != 24 && len(k) != 32:
		return nil, fmt.Errorf("has %d bytes, not 16, 24 or 32", len(k))
	}
	return k, nil
}

// Warnings returns warnings about settings that are valid but probably unintended. The configuration must be
// valid.
func (c *Config) Warnings() []string {
	warnings := slices.Clone(c.loadWarnings)
	warn := func(format string, args ...any) { warnings = append(warnings, fmt.Sprintf(format, args...)) }

	unitWarnings := []string{
		c.MaxMemory.UnitWarning("max_memory"),
		c.RESP.MaxBuffers.UnitWarning("resp.max_buffers"),
		c.Disk.Low.UnitWarning("disk.low"),
	}
	for _, w := range unitWarnings {
		if w != "" {
			warnings = append(warnings, w)
		}
	}

	for _, port := range [][2]string{{"resp.listen", c.RESP.Listen}, {"resp.replica_listen", c.RESP.ReplicaListen}} {
		key, addr := port[0], port[1]
		switch {
		case addr == "", input.Loopback(addr):
		case c.RESP.Password == "" && c.RESP.TLS.ClientCA == "":
			warn("%s is %s, but resp.password is not set: remote clients are rejected", key, addr)
		case c.RESP.TLS.Cert == "":
			warn("%s is %s without resp.tls: passwords and data cross the network in the clear", key, addr)
		}
	}

	isRemote := func(p netip.Prefix) bool { return !p.Addr().IsLoopback() }
	if addr := c.RESP.TrustedListen; input.Loopback(addr) && slices.ContainsFunc(c.RESP.TrustedNetworks.Prefixes(), isRemote) {
		warn("resp.trusted_listen is %s, which other machines cannot reach: listen on 0.0.0.0", addr)
	}
	if c.RESP.TrustedUser == "default" {
		warn("resp.trusted_user is default: unless you have restricted that user, the trusted networks can administer the cluster")
	}

	if s := c.Sentinel; s.Listen != Off && !input.Loopback(s.Listen) && input.Loopback(c.RESPAddr()) {
		warn("sentinel.listen is %s, but it would send remote clients to %s: set resp.listen or resp.advertise",
			s.Listen, c.RESPAddr())
	}
	if c.Sentinel.Auth == AuthRequired && c.RESP.Password == "" && c.RESP.UsersFile == "" {
		warn("sentinel.auth is required, but resp.password is not set: Sentinel clients need no password")
	}

	for _, r := range c.PlacementRules {
		if trap := TrapIn(r.Prefix); trap != "" {
			warn("placement_rules: %s; a new cluster does not start with this rule", trap)
		}
	}
	for _, r := range c.Mirror.Regions() {
		m := c.Mirror[r]
		far := slices.IndexFunc(m.hosts(), func(a string) bool { return !input.Loopback(a) })
		if far >= 0 && !m.TLS.Enabled && (m.Password != "" || m.PasswordFile != "") {
			warn("mirror.%s has a password, which crosses the network to %s in the clear: set tls.enabled",
				r, m.hosts()[far])
		}
	}

	if longest := 3 * c.Raft.ElectionTimeout; c.RequestTimeout < longest {
		warn("request_timeout is %s, an election may take %s: clients will see errors when a leader fails",
			shortDuration(c.RequestTimeout), shortDuration(longest))
	}
	return warnings
}

// topologyWarnings lists the failures that a cluster of the nodes in Regions would not survive. An existing
// cluster may have more nodes than Regions lists.
func (c *Config) topologyWarnings() (warnings []string) {
	p, err := c.plan()
	if err != nil {
		return nil // Validate has already reported the error
	}
	for _, w := range p.Warnings() {
		warnings = append(warnings, "assuming that regions lists every node: "+w)
	}
	return warnings
}
