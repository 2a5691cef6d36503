//go:build unix

package mixing

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// site is a cluster and a database that belong together.
type site struct {
	name     string
	cluster  cluster
	database *database
	apps     []*app
	// unrecorded has the events that each client has given to sqlguard, and that wait in the cluster.
	unrecorded map[string][]string
	recorded   time.Time // when sqlguard last stored
}

// newSite returns a site whose guards exist. Its first aggregator has a table, and its second a function.
func (r *run) newSite() *site {
	s := &site{name: r.newName("site"), cluster: r.newCluster(1), database: r.newDatabase(), unrecorded: map[string][]string{}}
	s.apps = []*app{r.newApp(s, false), r.newApp(s, true)}
	r.useAll(s)
	return s
}

// useAll stores further events by each of a site's aggregators, and by sqlguard.
func (r *run) useAll(s *site) {
	for _, a := range s.apps {
		r.count(a)
	}
	r.record(s, pick(r, clients))
}

func (r *run) otherSite(s *site) *site { return r.sites[1-slices.Index(r.sites, s)] }

type cluster struct{ *proctest.Cluster }

// node returns one that runs.
func (c cluster) node() *proctest.Node {
	return c.Nodes()[slices.IndexFunc(c.Nodes(), (*proctest.Node).Running)]
}

func (r *run) newCluster(nodes int) cluster {
	dir, err := os.MkdirTemp(r.dir, "cluster")
	r.must(err)
	c, err := proctest.New(proctest.Options{
		Program: r.Server,
		Dir:     dir,
		Regions: []proctest.Region{{Name: rig.Region, Nodes: nodes}},
		Host: func(_, _ string) (proctest.Host, error) {
			return proctest.Host{Enter: append([]string{"env"}, r.ServerEnv...)}, nil
		},
	})
	r.must(err)
	r.cleanups = append(r.cleanups, func() { c.Close() })
	r.startNodes(c.Nodes()...)
	return cluster{c}
}

func (r *run) startNodes(nodes ...*proctest.Node) {
	ctx, cancel := context.WithTimeout(r.ctx, proctest.Timeout)
	defer cancel()
	for _, n := range nodes {
		r.must(n.Start())
	}
	for _, n := range nodes {
		r.must(n.Ready(ctx))
		r.must(n.AwaitLatestFeatures(ctx))
	}
}

func (r *run) phononctl(c cluster, args ...string) {
	r.notef("phononctl %s", strings.Join(args, " "))
	ctx, cancel := context.WithTimeout(r.ctx, proctest.Timeout)
	defer cancel()
	_, err := rig.Phononctl(ctx, r.Ctl, c.node(), args...)
	r.must(err)
}

var advice = regexp.MustCompile(`"phononctl (records [^"]+)"`)

// follow runs the command that an error names.
func (r *run) follow(c cluster, refusal string, flags ...string) {
	command := advice.FindStringSubmatch(refusal)
	if command == nil {
		r.violation("the error names no command: %s", refusal)
	}
	r.phononctl(c, slices.Concat(strings.Fields(command[1]), flags, []string{"--yes"})...)
}

// followFor is follow for an aggregator. If a namesake has a mismatch too, phononctl asks for the database.
func (r *run) followFor(a *app, refusal string) {
	var flags []string
	if a.refusedNamesake {
		flags = []string{"--db", strconv.Itoa(a.db)}
	}
	r.follow(a.site.cluster, refusal, flags...)
}

func (r *run) backUp(c cluster) (path string) {
	path = filepath.Join(r.dir, r.newName("backup"))
	r.phononctl(c, "backup", path)
	return path
}

func (r *run) restoredCluster(backup string, nodes int) cluster {
	c := r.newCluster(nodes)
	r.phononctl(c, "restore", backup)
	return c
}

// replaceCluster stops a site's cluster for good, and restores a backup into a new one.
func (r *run) replaceCluster(s *site, backup string, nodes int) {
	r.must(s.cluster.Close())
	s.cluster = r.restoredCluster(backup, nodes)
}
