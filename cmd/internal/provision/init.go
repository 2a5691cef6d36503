package provision

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"phonond/cluster/config"
	"phonond/cluster/shared/atomicfile"
	"phonond/cluster/shared/pki"
	"phonond/cmd/internal/cmdline"
)

const initHelp = `Write a directory for each node of a cluster, with its configuration,
certificates and secrets, and one for clients. Copy a node's directory to its
machine, and run "phonond install" there.

An argument may also be the dict passed to phonon.configure, in Python or JSON,
such as {"us-east-1": ["host1", "host2:6380"]}, or a file that contains it. A
port is the client port. A node's id is the first label of its host name;
REGION/NODE=HOST,NAME,... sets another id, and additional names that clients use
to reach the node.

The directory stores all input, so rerun the command to add nodes or change
settings. Every run renews the certificates, and keeps the CAs, the gossip key
and the password. To rotate one of those, edit its file at the top of the
directory first.`

const initExamples = `  # Set up three nodes in two regions
  $ phonond init east=a.example.com,b.example.com west=c.example.com

  # Change a setting of all nodes
  $ phonond init --set max_memory=4gb

  # Replace the lost machine of node a
  $ phonond init east/a=new.example.com

  # Upload each nightly backup
  $ phonond init --set 'backup.upload=aws s3 cp "$1" s3://backups/'`

// extraDir holds operator-supplied files to copy to every node, such as resp.users_file.
const extraDir = "extra"

// initOptions holds the flags of init. A zero field leaves the plan's value unchanged.
type initOptions struct {
	dir, cluster                string
	days                        int
	force, renewCA              bool
	nodes, remove, set, clients []string
	clientAddrs, sentinelAddrs  []string
	replace                     []string
	checkNew                    config.DataCheck
}

// InitCommand returns "phonond init". checkNew validates a node as that of a new cluster.
func InitCommand(checkNew config.DataCheck) *cobra.Command {
	o := initOptions{checkNew: checkNew}
	c := &cobra.Command{
		Use:     "init [flags] [REGION=HOST,HOST ...]",
		Short:   "Generate configuration and certificates for all nodes and clients",
		Long:    initHelp,
		Example: initExamples,
	}
	flags := c.Flags()
	flags.StringVar(&o.dir, "dir", "phonond-cluster", "`DIRECTORY` for the files")
	flags.StringVar(&o.cluster, "cluster", "", "the cluster's `NAME` (default: phonond)")
	flags.IntVar(&o.days, "days", 0, "certificate validity, as a `NUMBER` of days (default: 365)")
	flags.BoolVar(&o.force, "force", false, forceUsage+"; also overwrite edited configuration files")
	flags.BoolVar(&o.renewCA, "renew-ca", false, renewCAUsage)
	replaceFlag(flags, &o.replace)

	repeated := func(to *[]string, name, usage string) { flags.StringArrayVar(to, name, nil, usage) }
	repeated(&o.nodes, "regions", "`NODES` as REGION=HOST,HOST;REGION=HOST, or in any other form allowed for arguments")
	repeated(&o.set, "set",
		"`SETTING=VALUE` for all nodes, such as max_memory=4gb; may be repeated. An empty value removes the setting")
	repeated(&o.clientAddrs, "client-address",
		"`NODE=HOST[:PORT]` at which clients reach a node, as behind NAT; may be repeated. An empty address removes it")
	repeated(&o.sentinelAddrs, "sentinel-address",
		"`NODE=HOST[:PORT]` at which clients reach a node's Sentinel port (default: the host of its client address)")
	repeated(&o.remove, "remove", "forget a `NODE` that has left the cluster, and delete its directory")
	repeated(&o.clients, "clients", "`NAMES` of additional clients that get a directory, such as billing,reports")

	c.RunE = func(c *cobra.Command, args []string) error {
		o.nodes = append(o.nodes, args...)
		var report strings.Builder // printed only if the run succeeds
		err := o.run(&report, c.ErrOrStderr())
		if err == nil {
			fmt.Fprint(c.OutOrStdout(), report.String())
		}
		return err
	}
	return c
}

// run generates all files in a staging directory, validates them as a node would, and only then replaces the
// old ones.
func (o *initOptions) run(report, stderr io.Writer) (err error) {
	if !exists(o.dir) {
		if err := atomicfile.MkdirAll(o.dir, 0o700); err != nil {
			return err
		}
		defer os.Remove(o.dir) // succeeds only if the directory is still empty
	}
	s, err := stage(o.dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.close()) }()

	p, err := readPlan(filepath.Join(o.dir, planFile))
	if err != nil {
		return err
	}
	known := slices.Clone(p.Nodes)
	oldRegions := p.regions()
	listed, err := o.listedNodes()
	if err != nil {
		return cmdline.UsageError{Err: err}
	}
	if err := o.apply(p, listed, report); err != nil {
		return cmdline.UsageError{Err: err}
	}
	if len(known) == 0 {
		if err := p.layout().PlacementRules.CheckNew(); err != nil {
			return err
		}
		p.chooseGoal()
	}

	m := certGenerator{
		dir:     o.dir,
		cluster: p.Cluster,
		days:    p.Days,
		clients: p.Clients,
		force:   o.force,
		renewCA: o.renewCA,
		replace: o.replace,
		extra:   filepath.Join(o.dir, extraDir),
	}
	certified := p.certified()
	if err := m.prepare(certified, report); err != nil {
		return err
	}
	p.Cluster = m.cluster
	if err := o.checkEdits(p, &m); err != nil {
		return err
	}

	// From here on, the generator works on a copy of the previous run's files in the staging directory. Its messages
	// are rewritten to name the real directory, because the operator never sees the other.
	outputs := slices.Concat(sharedFiles, []string{historyFile, planFile, "nodes", "clients"})
	for _, name := range outputs {
		if err := copyTree(filepath.Join(s.dir, name), filepath.Join(o.dir, name)); err != nil {
			return err
		}
	}
	m.dir = s.dir
	for _, id := range o.remove {
		if err := os.RemoveAll(m.nodeDir(id)); err != nil {
			return err
		}
	}

	end, err := o.write(p, &m, certified)
	if err != nil {
		return errors.New(strings.ReplaceAll(err.Error(), s.dir, o.dir))
	}
	warnings, err := checkNodes(p, &m, o.checkNew)
	if err != nil {
		return err
	}

	// Commit the plan file before the node directories, so that any later run completes an interrupted one.
	if err := s.commit(outputs...); err != nil {
		return err
	}
	for _, w := range m.warnings {
		warnings = append(warnings, strings.ReplaceAll(w, s.dir, o.dir))
	}
	warn(stderr, slices.Concat(warnings, p.sharedAddresses(), p.swappedHosts(known, listed)))
	m.dir = o.dir
	summarize(report, p, &m, known, oldRegions, end)
	return nil
}

// checkEdits returns an error if the run would overwrite manual edits without --force.
func (o *initOptions) checkEdits(p *plan, m *certGenerator) error {
	for _, n := range p.Nodes {
		for _, name := range generatedConfigs {
			path := filepath.Join(m.nodeDir(n.ID), name)
			if text, err := os.ReadFile(path); err == nil && edited(text) && !o.force {
				return fmt.Errorf("%s has been edited by hand: pass the changes as --set SETTING=VALUE, and overwrite the file with --force",
					path)
			}
		}
	}
	return nil
}

// listedNodes returns the nodes on the command line.
func (o *initOptions) listedNodes() (nodes []node, err error) {
	for _, arg := range o.nodes {
		more, err := parseNodes(arg)
		if err != nil {
			return nil, err
		}
		nodes = append(nodes, more...)
	}
	return nodes, nil
}

// apply applies the command line to a plan.
func (o *initOptions) apply(p *plan, listed []node, notes io.Writer) error {
	// Release 0.3.0 allowed several nodes to be given the same address. Such a plan must still get its certificates
	// renewed, so only the conflicts that this command line adds are errors.
	tolerated := p.sharedAddresses()
	p.Cluster = cmp.Or(o.cluster, p.Cluster)
	p.Days = cmp.Or(o.days, p.Days)
	for _, name := range splitList(strings.Join(o.clients, ",")) {
		if !slices.Contains(p.Clients, name) {
			p.Clients = append(p.Clients, name)
		}
	}
	for _, assignment := range o.set {
		if err := p.set(assignment); err != nil {
			return err
		}
	}

	if err := p.add(listed, notes); err != nil {
		return err
	}
	for _, id := range o.remove {
		if err := p.remove(id); err != nil {
			return err
		}
	}

	err := errors.Join(p.check(),
		p.setAddresses("--client-address", o.clientAddrs, func(n *node) *string { return &n.ClientAddress }),
		p.setAddresses("--sentinel-address", o.sentinelAddrs, func(n *node) *string { return &n.SentinelAddress }))
	if err != nil {
		return err
	}
	for _, problem := range p.sharedAddresses() {
		if !slices.Contains(tolerated, problem) {
			return errors.New(problem)
		}
	}
	return nil
}

// write writes all files to m.dir and returns the certificates' expiry time.
func (o *initOptions) write(p *plan, m *certGenerator, certified []node) (end time.Time, err error) {
	for _, name := range generatedConfigs {
		if path := filepath.Join(o.dir, extraDir, name); exists(path) {
			return end, fmt.Errorf("%s would be overwritten: remove it, and pass its settings with --set", path)
		}
	}
	end, err = m.generate(certified)
	if err != nil {
		return end, err
	}

	files := map[string][]byte{filepath.Join(m.dir, planFile): p.encode()}
	for _, n := range p.Nodes {
		dir := m.nodeDir(n.ID)
		files[filepath.Join(dir, configFile)] = p.nodeConfig(n)
		files[filepath.Join(dir, ctlFile)] = p.ctlConfig(n)
		err = errors.Join(err, p.writeBackupConfig(dir))
		if p.needsClientCerts() {
			err = errors.Join(err, m.servers.Client(filepath.Join(dir, "client"), n.ID, pki.For(time.Until(end))))
		}
	}
	for _, name := range p.Clients {
		dir := m.clientDir(name)
		files[filepath.Join(dir, ctlFile)] = p.ctlConfig(node{})
		files[filepath.Join(dir, hostsFile)] = p.clientHosts()
	}
	for path, data := range files {
		err = errors.Join(err, os.WriteFile(path, data, 0o600))
	}
	return end, err
}

// checkNodes validates every node's directory and returns the distinct warnings.
func checkNodes(p *plan, m *certGenerator, check config.DataCheck) (all []string, err error) {
	for _, n := range p.Nodes {
		warnings, err := checkNodeDir(m.nodeDir(n.ID), check)
		if err != nil {
			return nil, fmt.Errorf("nothing was changed, because node %s would not start:\n%w", n.ID, err)
		}
		for _, w := range warnings {
			if !slices.Contains(all, w) {
				all = append(all, w)
			}
		}
	}
	return all, nil
}

// summarize prints what was written and what to do next. known and oldRegions come from the previous run.
func summarize(w io.Writer, p *plan, m *certGenerator, known []node, oldRegions []string, end time.Time) {
	for _, n := range p.Nodes {
		state := "new"
		if slices.ContainsFunc(known, func(o node) bool { return o.ID == n.ID }) {
			state = "renewed"
		}
		fmt.Fprintf(w, "%s: for %s in %s (%s)\n", m.nodeDir(n.ID), n.Hosts[0], n.Region, state)
	}
	for _, name := range p.Clients {
		fmt.Fprintf(w, "%s: for clients\n", m.clientDir(name))
	}

	// Print the order, because a tool may have sorted the regions in the input dict.
	if regions := p.regions(); len(known) == 0 && len(regions) > 1 {
		fmt.Fprintf(w, "The regions are in the order %s. By default, keys live in the first non-witness region.\n",
			strings.Join(regions, ", "))
	}
	for _, region := range p.regions() {
		if len(known) > 0 && !slices.Contains(oldRegions, region) {
			fmt.Fprintf(w, "Region %s is new. If the cluster is already running, first run: phononctl region add %s\n",
				region, region)
		}
	}
	p.describeGoals(w, len(known) > 0)
	if addrs := p.sentinels(); addrs != nil {
		name := cmp.Or(p.Settings["sentinel.names"], config.Default().Sentinel.Names[0])
		fmt.Fprintf(w, "Sentinel clients use the master name %s at %s.\n", name, strings.Join(addrs, ", "))
	}
	if addr := p.Settings[trustedListen]; addr != "" {
		fmt.Fprintf(w, "The trusted port %s serves %s without a password or TLS.\n", addr, p.Settings["resp.trusted_networks"])
	}

	adviseUpload(w, m.nodeDir(p.Nodes[0].ID))
	fmt.Fprintf(w, "Copy each node's directory to its machine, and run \"phonond install DIRECTORY\" there.\n"+
		"The certificates expire on %s. Keep %s safe: it contains the CA keys.\n", end.Format(time.DateOnly), m.dir)
}
