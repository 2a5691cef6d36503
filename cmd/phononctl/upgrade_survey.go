package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/redis/go-redis/v9"

	"phonond/client"
	"phonond/client/admin"
	"phonond/redisproto/feature"
)

// A node judges an upgrade by the highest feature level of its own release. To an old node, an upgrade that has only
// begun therefore looks finished. This file finds a node that knows better.

// errUpgradeUnknown is returned if a node that may run the newest release cannot be asked.
var errUpgradeUnknown = errors.New("the state of the upgrade is unknown")

// upgradeReport is what one node says about an upgrade.
type upgradeReport struct {
	client     *client.Client // connects to this node only
	preference int            // highest for the first address of --addr, and 0 for one that is only announced
	status     admin.Status

	level    int // the cluster's feature level
	supports int // the node's highest feature level
	progress admin.Upgrade
	mixed    bool // another node runs another version
}

// compareKnowledge orders reports by how much their nodes know, and then by preference. Among those of one release, a
// node that is partitioned may have missed a change.
func compareKnowledge(x, y *upgradeReport) int {
	return cmp.Or(
		cmp.Compare(x.supports, y.supports),
		cmp.Compare(x.level, y.level),
		cmp.Compare(len(y.progress.Behind), len(x.progress.Behind)),
		cmp.Compare(x.preference, y.preference),
	)
}

// clusterView is the status and the members, as the first node that answers sees them.
type clusterView struct {
	status     admin.Status
	members    []admin.Member
	membersErr error
}

// viewCluster sends both queries at once, because each waits for the nodes that hang.
func (a *app) viewCluster(ctx context.Context) (v clusterView, err error) {
	var wg sync.WaitGroup
	wg.Go(func() { v.members, v.membersErr = a.client.Admin().Members(ctx) })
	v.status, err = a.client.Admin().Status(ctx)
	wg.Wait()
	return v, err
}

// withUpgrade returns the status, with the state of an upgrade as a node of the newest release sees it. If there is
// such a node that cannot be asked, a warning says so.
func (a *app) withUpgrade(ctx context.Context, v clusterView) admin.Status {
	s := v.status
	if v.membersErr != nil {
		a.notify("phononctl: only this node was asked about an upgrade: %v", v.membersErr)
	}
	mayBeNewer := func(m admin.Member) bool {
		return m.Version != s.Version && compareVersions(m.Version, s.Version) >= 0
	}
	if !slices.ContainsFunc(v.members, mayBeNewer) {
		return s
	}
	newest, err := a.surveyUpgrade(ctx, v)
	if err != nil {
		s.Warnings = append(s.Warnings, err.Error())
		return s
	}
	defer newest.client.Close()

	s.BackTo = newest.progress.BackTo
	if i := slices.IndexFunc(newest.status.Warnings, isAboutUpgrade); i >= 0 {
		s.Warnings = append(slices.DeleteFunc(s.Warnings, isAboutUpgrade), newest.status.Warnings[i])
	}
	return s
}

func isAboutUpgrade(warning string) bool {
	return strings.HasPrefix(warning, "these nodes run an older release")
}

// findNewest returns the report of a node that runs the cluster's newest release. The caller must close its client.
func (a *app) findNewest(ctx context.Context) (*upgradeReport, error) {
	v, err := a.viewCluster(ctx)
	if err := cmp.Or(err, v.membersErr); err != nil {
		return nil, err
	}
	return a.surveyUpgrade(ctx, v)
}

// surveyUpgrade asks the nodes, and returns the report of the one that knows most. The caller must close its client.
func (a *app) surveyUpgrade(ctx context.Context, v clusterView) (*upgradeReport, error) {
	cfg, err := a.config()
	if err != nil {
		return nil, err
	}
	announced := mapSlice(v.members, func(m admin.Member) string { return m.RespAddr })
	// Behind a tunnel, an announced address may lead to another server, which must not get the password. TLS rules that
	// out, and so does an announced address in --addr.
	isGiven := func(addr string) bool { return slices.Contains(cfg.Addrs, addr) }
	withheld := cfg.Password != "" && cfg.TLS == nil && !slices.ContainsFunc(announced, isGiven)
	if withheld {
		announced = nil
	}
	reports, failures, err := a.askNodes(ctx, inquiry{
		announced: announced,
		identify:  v.identify,
		suffice:   func(reports []*upgradeReport) bool { return len(v.mayKnowMore(reports)) == 0 },
	})
	if err != nil {
		return nil, err
	}
	best := keepBest(reports)
	if best == nil {
		return nil, errors.Join(failures.sorted()...)
	}
	if needed := v.mayKnowMore(reports); len(needed) > 0 {
		best.client.Close()
		m := needed[0]
		// The cause is not wrapped, because the advice for it would be about the addresses of --addr.
		cause := cmp.Or(failures[m.RespAddr], errors.New("another node answers at "+m.RespAddr))
		if withheld {
			cause = errors.New("without TLS, the password is not sent to " + m.RespAddr)
		}
		return nil, fmt.Errorf("%w: only an upgraded node knows it, and node %s, which runs %s, cannot be asked "+
			"(%v). Start that node, or add an address that reaches it to --addr",
			errUpgradeUnknown, m.ID, m.Version, cause)
	}
	differs := func(version string) bool { return version != "" && version != best.status.Version }
	best.mixed = slices.ContainsFunc(reports, func(r *upgradeReport) bool { return differs(r.status.Version) }) ||
		slices.ContainsFunc(v.silent(reports), func(m admin.Member) bool { return differs(m.Version) })
	return best, nil
}

// identify fills in the status of r's node, which must belong to the cluster.
func (v clusterView) identify(ctx context.Context, r *upgradeReport) (err error) {
	r.status, err = r.client.Admin().Status(ctx)
	if err == nil && r.status.ClusterID != v.status.ClusterID { // from here, an announced address may lead elsewhere
		return errors.New("the node at that address belongs to another cluster")
	}
	return err
}

// silent returns the members that have no report.
func (v clusterView) silent(reports []*upgradeReport) []admin.Member {
	return slices.DeleteFunc(slices.Clone(v.members), func(m admin.Member) bool {
		return slices.ContainsFunc(reports, func(r *upgradeReport) bool { return r.status.Node == m.ID })
	})
}

// mayKnowMore returns the silent members that may run a newer release than all reports, of which there must be one.
func (v clusterView) mayKnowMore(reports []*upgradeReport) []admin.Member {
	best := slices.MaxFunc(reports, compareKnowledge)
	return slices.DeleteFunc(v.silent(reports), func(m admin.Member) bool { return !best.mayKnowLessThan(m.Version) })
}

// readLevels fills in the reply of PHONON.UPGRADE STATUS, whose feature levels [admin.Upgrade] omits.
func (r *upgradeReport) readLevels(ctx context.Context) error {
	cmd := redis.NewMapStringInterfaceCmd(ctx, "PHONON.UPGRADE", upgradeStatus)
	if err := r.client.Redis().Process(ctx, cmd); err != nil {
		return err
	}
	reply := cmd.Val()
	level, _ := reply["features"].(int64)
	supports, _ := reply["newest"].(int64)
	behind, _ := reply["behind"].([]any)
	r.level, r.supports = int(level), int(supports)
	r.progress = admin.Upgrade{Held: reply["held"] == true || reply["held"] == int64(1), Behind: []string{}}
	r.progress.BackTo, _ = reply["back_to"].(string)
	for _, node := range behind {
		r.progress.Behind = append(r.progress.Behind, fmt.Sprint(node))
	}
	return nil
}

// keepBest returns the report that knows most, or nil, and closes the clients of the others.
func keepBest(reports []*upgradeReport) *upgradeReport {
	if len(reports) == 0 {
		return nil
	}
	best := slices.MaxFunc(reports, compareKnowledge)
	for _, r := range reports {
		if r != best {
			r.client.Close()
		}
	}
	return best
}

// mayKnowLessThan reports whether a node of a version may support a higher feature level than r's node. If the
// versions have no order, that is ruled out only if r's node has all features of phononctl's release.
func (r *upgradeReport) mayKnowLessThan(version string) bool {
	if order := compareVersions(version, r.status.Version); order != 0 {
		return order > 0
	}
	return version != r.status.Version && r.supports < feature.Highest
}

// versionPattern matches a release, and a build such as 0.5.1-dev.DATE.COMMITS+HASH.
var versionPattern = regexp.MustCompile(`^v?(\d+\.\d+\.\d+)(-dev((?:\.\d+)*))?`)

// compareVersions orders two versions. It returns 0 if they do not show which is newer.
func compareVersions(x, y string) int {
	a, b := versionNumbers(x), versionNumbers(y)
	common := min(len(a), len(b))
	return slices.Compare(a[:common], b[:common])
}

// versionNumbers returns the numbers of a version, the most significant first. A build precedes the release that it
// names. Any other version, such as a commit hash, yields no numbers.
func versionNumbers(version string) []int {
	m := versionPattern.FindStringSubmatch(version)
	if m == nil {
		return nil
	}
	text := m[1] + ".1"
	if m[2] != "" {
		text = m[1] + ".0" + m[3]
	}
	return mapSlice(strings.Split(text, "."), func(digits string) int {
		n, _ := strconv.Atoi(digits)
		return n
	})
}
