package provision

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"slices"
	"strings"

	"phonond/cluster/config"
	"phonond/cluster/shared/input"
	"phonond/cluster/shared/pki"
)

const (
	planFile    = "cluster.json"
	planVersion = 1

	sentinelListen = "sentinel.listen"
	trustedListen  = "resp.trusted_listen"
)

// plan is the accumulated input of all runs of init. The package comment describes its file.
type plan struct {
	Version  int               `json:"version"`
	Cluster  string            `json:"cluster"`
	Days     int               `json:"days"`
	Clients  []string          `json:"clients"`
	Nodes    []node            `json:"nodes"` // regions are ordered by their first node
	Settings map[string]string `json:"settings,omitempty"`
}

// readPlan reads a plan file. If the file does not exist, it returns a plan without nodes.
func readPlan(path string) (*plan, error) {
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		// Only a new cluster gets these settings: renewing the certificates of an older one must neither open a port
		// nor change what its clients see or where its backups go.
		settings := map[string]string{
			sentinelListen:         "0.0.0.0:26379",
			"resp.close_on_outage": "true",
			backupEnabled:          "true",
		}
		return &plan{Version: planVersion, Days: defaultDays, Clients: []string{defaultClient}, Settings: settings}, nil
	}
	if err != nil {
		return nil, err
	}

	p := new(plan)
	dec := json.NewDecoder(bytes.NewReader(input.Text(data)))
	dec.DisallowUnknownFields()
	err = dec.Decode(p)
	if p.Version > planVersion || err == nil && p.Version != planVersion {
		return nil, fmt.Errorf("%s has version %d, but this phonond supports only version %d", path, p.Version, planVersion)
	}
	if err == nil {
		err = p.check()
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return p, nil
}

func (p *plan) encode() []byte {
	data, err := json.MarshalIndent(p, "", "  ")
	if err != nil {
		panic(err) // this type can always be encoded
	}
	return append(data, '\n')
}

// check returns an error if the nodes cannot form a cluster.
func (p *plan) check() error {
	if len(p.Nodes) == 0 {
		return errors.New("no nodes given: want REGION=HOST,HOST")
	}
	ids, hosts := map[string]bool{}, map[string]bool{}
	for _, n := range p.Nodes {
		if !pki.ValidName(n.ID) || len(n.Hosts) == 0 || ids[n.ID] {
			return fmt.Errorf(
				"node %q needs a host and a unique id of at most %d characters: specify it as REGION/NODE=HOST",
				n.ID, config.MaxName)
		}
		host := n.Hosts[0]
		if hosts[host] {
			return errDuplicateHost(host)
		}
		if len(p.Nodes) > 1 && (host == "localhost" || net.ParseIP(host).IsLoopback()) {
			return fmt.Errorf(`other nodes cannot reach %s: use an address that they can dial. To run a cluster on one machine, use "phonond dev"`,
				host)
		}
		ids[n.ID] = true
		hosts[host] = true
	}
	return nil
}

func errDuplicateHost(host string) error {
	return fmt.Errorf(
		`%s is listed twice, but each machine runs only one node. To run a cluster on one machine, use "phonond dev"`,
		host)
}

// add adds new nodes to the plan and updates the addresses of existing ones.
func (p *plan) add(nodes []node, notes io.Writer) error {
	all := slices.Concat(p.Nodes, nodes)
	for i, n := range nodes {
		host := n.Hosts[0]
		if slices.ContainsFunc(nodes[:i], func(o node) bool { return o.Hosts[0] == host }) {
			return errDuplicateHost(host)
		}
		if n.ID != "" && slices.ContainsFunc(nodes[:i], func(o node) bool { return o.ID == n.ID }) {
			return fmt.Errorf("node %s is named twice", n.ID)
		}

		at := slices.IndexFunc(p.Nodes, func(o node) bool { return o.ID == n.ID || n.ID == "" && o.Hosts[0] == host })
		if at < 0 {
			n.ID = cmp.Or(n.ID, defaultID(host, all))
			p.Nodes = append(p.Nodes, n)
			continue
		}

		old := &p.Nodes[at]
		if old.Region != n.Region {
			return fmt.Errorf("node %s is in region %s, not %s: a node cannot change its region",
				old.ID, old.Region, n.Region)
		}
		before := old.internalAddr()
		if n.ID != "" {
			old.Hosts = n.Hosts
		}
		old.Port = cmp.Or(n.Port, old.Port)
		if old.internalAddr() != before {
			fmt.Fprintf(notes,
				"Node %s moves from %s to %s. Only it needs its new files: the other nodes learn the address.\n",
				old.ID, before, old.internalAddr())
		}
	}

	order := p.regions()
	given := (&plan{Nodes: nodes}).regions()
	byOrder := func(a, b string) int { return slices.Index(order, a) - slices.Index(order, b) }
	if !slices.IsSortedFunc(given, byOrder) {
		fmt.Fprintf(notes,
			"The regions keep their order: %s. \"phononctl region primary\" chooses another primary region.\n",
			strings.Join(order, ", "))
	}
	return nil
}

// swappedHosts warns if the listed nodes look like the known ones with a host swapped. That adds a node and keeps the
// omitted one, although the operator probably meant to replace its machine.
func (p *plan) swappedHosts(known, listed []node) (warnings []string) {
	isListed := func(n node) bool {
		return slices.ContainsFunc(listed, func(o node) bool { return o.Hosts[0] == n.Hosts[0] })
	}
	if !slices.ContainsFunc(known, isListed) { // a list of only new hosts is the usual way to add nodes
		return nil
	}

	added, omitted := map[string][]node{}, map[string][]node{} // by region
	for _, n := range p.Nodes {
		if !slices.ContainsFunc(known, func(o node) bool { return o.ID == n.ID }) {
			added[n.Region] = append(added[n.Region], n)
		} else if !isListed(n) {
			omitted[n.Region] = append(omitted[n.Region], n)
		}
	}
	for _, region := range p.regions() {
		if len(omitted[region]) > len(added[region]) { // this is not the region's whole list
			continue
		}
		for i, old := range omitted[region] {
			n := added[region][i]
			host := n.Hosts[0]
			if n.Port != 0 {
				host = n.internalAddr()
			}
			warnings = append(warnings, fmt.Sprintf("node %[1]s is kept although it is not listed, and node %[2]s is "+
				"added. To give %[1]s a new machine instead, do not install %[2]s, and run init again with "+
				`REGION/NODE=HOST: "%[3]s/%[1]s=%[4]s --remove %[2]s"`, old.ID, n.ID, region, host))
		}
	}
	return warnings
}

// defaultID returns the first DNS label of host, or the whole name if another node has the same first label.
func defaultID(host string, all []node) string {
	if net.ParseIP(host) != nil {
		return strings.NewReplacer(".", "-", ":", "-").Replace(host)
	}
	label, _, _ := strings.Cut(host, ".")
	ambiguous := slices.ContainsFunc(all, func(o node) bool {
		return o.Hosts[0] != host && (o.ID == label || strings.HasPrefix(o.Hosts[0]+".", label+"."))
	})
	if ambiguous {
		return host
	}
	return label
}

func (p *plan) remove(id string) error {
	at := slices.IndexFunc(p.Nodes, func(n node) bool { return n.ID == id })
	if at < 0 {
		return fmt.Errorf("--remove: there is no node %s", id)
	}
	// Fill the removed node's position with the region's next node, so that the order of regions is kept.
	region := p.Nodes[at].Region
	if next := slices.IndexFunc(p.Nodes[at+1:], func(n node) bool { return n.Region == region }); next >= 0 {
		p.Nodes[at] = p.Nodes[at+1+next]
		at += 1 + next
	}
	p.Nodes = slices.Delete(p.Nodes, at, at+1)
	return nil
}

// reservedSettings cannot be given with --set: init derives them from its other arguments, or they are secrets,
// which do not belong on a command line.
var reservedSettings = []string{
	"node", "region", "regions", "cluster.", "gossip.",
	"resp.listen", "resp.password", "resp.password_file", "resp.tls.cert", "resp.tls.key",
}

// set applies SETTING=VALUE. An empty value removes the setting.
func (p *plan) set(assignment string) error {
	name, value, ok := strings.Cut(assignment, "=")
	if !ok {
		return errors.New("--set needs SETTING=VALUE")
	}
	if name, ok := strings.CutPrefix(name, backupPrefix); ok {
		return p.setBackup(name, value)
	}

	all := config.Settings()
	at := slices.IndexFunc(all, func(s config.Setting) bool { return s.Key == name || s.Flag() == name })
	if at < 0 {
		return fmt.Errorf("--set: there is no setting %s; docs/reference/configuration.md lists them", name)
	}
	key := all[at].Key
	if key == "resp.advertise" {
		return errors.New("--set: resp.advertise differs between nodes: use --client-address")
	}
	reserved := slices.ContainsFunc(reservedSettings, func(own string) bool {
		return key == own || strings.HasSuffix(own, ".") && strings.HasPrefix(key, own)
	})
	if reserved {
		return fmt.Errorf("--set: %s is managed by init and cannot be set", key)
	}
	p.store(key, value)
	return nil
}

func (p *plan) store(key, value string) {
	if p.Settings == nil {
		p.Settings = map[string]string{}
	}
	p.Settings[key] = value
	if value == "" {
		delete(p.Settings, key)
	}
}

// regions returns the names of the regions in their order.
func (p *plan) regions() (names []string) {
	for _, n := range p.Nodes {
		if !slices.Contains(names, n.Region) {
			names = append(names, n.Region)
		}
	}
	return names
}
