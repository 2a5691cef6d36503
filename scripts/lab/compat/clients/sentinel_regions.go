package clients

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
)

// exporterProgram is Debian's name for redis_exporter.
const exporterProgram = "prometheus-redis-exporter"

// moveFault is a transfer of leadership to another region.
var moveFault = masterFault{name: "other region", limit: 5 * time.Second}

// sentinelAcrossRegions checks, on 2+2+1 nodes, that all libraries leave a former master in another region, and that
// Sentinel's tools work.
func sentinelAcrossRegions(ctx context.Context, r *report) error {
	shape := proctest.Options{
		Regions: []proctest.Region{{Name: first, Nodes: 2}, {Name: "remote", Nodes: 2}, {Name: "third", Nodes: 1}},
		Config:  "survival_goal: region\n",
	}
	return withTestbedOf(ctx, r, shape, sentinelMode, false, func(t *testbed) error {
		if err := leaveFormerMaster(ctx, t); err != nil {
			return err
		}
		r.ok("all libraries leave a former master in another region, and no acknowledged increment is lost")
		if err := scrapeSentinel(ctx, t); err != nil {
			return err
		}
		r.ok("redis_exporter reports a healthy master with a quorum")
		return nil
	})
}

func leaveFormerMaster(ctx context.Context, t *testbed) error {
	former, err := t.master(ctx)
	if err != nil {
		return err
	}
	clients := t.startClients(ctx, slices.Sorted(maps.Values(t.sentinels)))
	defer clients.stop()
	if err := clients.awaitSteady(ctx, time.Now()); err != nil {
		return err
	}
	began := time.Now()
	remote := t.Nodes()[slices.IndexFunc(t.Nodes(), func(n *proctest.Node) bool { return n.Region == "remote" })]
	if _, err := former.Call("PHONON.TRANSFER-LEADER", first, remote.ID); err != nil {
		return err
	}
	increments := func() (string, error) {
		v, err := former.Call("INFO", "commandstats")
		return strings.Join(regexp.MustCompile(`cmdstat_incr(by)?:calls=\d+`).FindAllString(v.Str, -1), " "), err
	}
	err = proctest.Within(ctx, recoveryTimeout, func() error {
		before, err := increments()
		if err != nil {
			return err
		}
		if err := clients.awaitSteady(ctx, time.Now()); err != nil {
			return err
		}
		if after, err := increments(); err != nil || before == "" || after != before {
			return fmt.Errorf("the former master still gets increments: %q, then %q (%v)", before, after, err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	var results outages
	results.addPauses(moveFault, clients, began)
	results.print()
	return errors.Join(results.withinLimits(), clients.verify(t))
}

// scrapeSentinel checks redis_exporter's metrics of a sentinel.
func scrapeSentinel(ctx context.Context, t *testbed) error {
	listen, err := proctest.FreeAddr()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	exporter := exec.CommandContext(ctx, exporterProgram, "-redis.addr", t.sentinels[t.Nodes()[0].ID], "-web.listen-address", listen)
	if err := exporter.Start(); err != nil {
		return err
	}
	defer func() {
		cancel()
		exporter.Wait()
	}()
	return proctest.Within(ctx, recoveryTimeout, func() error {
		reply, err := http.Get("http://" + listen + "/metrics")
		if err != nil {
			return err
		}
		defer reply.Body.Close()
		metrics, err := io.ReadAll(reply.Body)
		if err != nil {
			return err
		}
		for _, want := range []string{
			`up 1`, `uptime_in_seconds [1-9]\d*`, `sentinel_master_status\{NAME\} 1`,
			`sentinel_master_ckquorum_status\{NAME\} 1`, `sentinel_master_ok_sentinels\{NAME\} 5`,
		} {
			pattern := `(?m)^redis_` + strings.Replace(want, "NAME", `.*master_name="`+masterName+`".*`, 1) + `$`
			if !regexp.MustCompile(pattern).Match(metrics) {
				return fmt.Errorf("redis_exporter does not report %s", want)
			}
		}
		return nil
	})
}
