//go:build unix

package mixing

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// The steps in this file crash, recover, replace and copy clusters.

// crash kills a cluster in which rows and a record wait.
func (r *run) crash(s *site) {
	a, client := pick(r, s.apps), pick(r, clients)
	r.leaveRows(a)
	r.leaveRecord(s, client)
	node := s.cluster.node()
	r.must(node.Kill())
	r.startNodes(node)
	r.count(a)
	r.record(s, client)
}

// restore goes back to a backup whose rows and record have been stored since.
func (r *run) restore(s *site) {
	a, client := pick(r, s.apps), pick(r, clients)
	r.record(s, client) // the first records of a restored cluster would be possibly stored
	r.leaveRows(a)
	r.leaveRecord(s, client)
	backup := r.backUp(s.cluster)
	r.count(a)
	r.storeWaiting(s, client, 0)
	r.noteRecorded(s, client)

	r.replaceCluster(s, backup, 1)
	r.count(a)
	r.storeWaiting(s, client, 0)
	r.record(s, client)
}

// restoreDeferredRows goes back to a backup that lacks deferred rows, whose positions the guard already has.
func (r *run) restoreDeferredRows(s *site) {
	a, backup := s.apps[0], r.backUp(s.cluster)
	deferred := r.newEvents(2)
	// SQLite has no partitions. But a duplicate that is in none of the table's own keys is the table's fault too.
	r.sql(s.database, fmt.Sprintf(`CREATE TABLE ids (id INTEGER PRIMARY KEY); INSERT INTO ids VALUES (1);
		CREATE TRIGGER unfit AFTER INSERT ON %s WHEN NEW.key IN ('%s') BEGIN INSERT INTO ids VALUES (1); END`,
		a.table, strings.Join(deferred, "', '")))
	f := pick(r, a.files)
	f.lines = slices.Concat(f.lines, deferred, a.expect(r.someEvents()))
	w := r.counter(r.rightSetup(a))
	w.do(f.readFrom(f.gone)...)
	a.noteStored()
	if w.close().refusal != "" { // only if it has tried a generation that has nothing but the deferred rows
		w.failed("pending", "takes no new row")
	}
	r.checkTables()

	r.replaceCluster(s, backup, 1)
	r.sql(s.database, "DROP TRIGGER unfit")
	a.expect(deferred)
	r.count(a)
}

// restoreOvertakenRecord brings back a record below its guard. Only the operator can tell whether it was stored.
func (r *run) restoreOvertakenRecord(s *site) {
	client, stored := pick(r, clients), r.coin()
	r.leaveRecord(s, client)
	backup, unstored := r.backUp(s.cluster), s.unrecorded[client]
	if !stored {
		r.actOnRecord(s, client, "drop")
		s.unrecorded[client] = nil
	}
	r.record(s, client)

	r.replaceCluster(s, backup, 1)
	cause := r.storeWaiting(s, client, 1)[0].Field("error").Str
	r.checkTables()
	verb := "drop"
	if !stored {
		verb, s.unrecorded[client] = "retry", unstored
	}
	if !strings.Contains(cause, "possibly stored") || !strings.Contains(cause, "phononctl records "+verb) {
		r.violation("the dead letter does not name its cause and the command %s: %s", verb, cause)
	}
	r.actOnRecord(s, client, verb)
	r.record(s, client)
}

// actOnRecord retries or drops the only record of a client.
func (r *run) actOnRecord(s *site, client, verb string) {
	records, err := s.cluster.node().Call("REF.RECORDS", "PREFIX", resourceOf(client))
	r.must(err)
	if len(records.Elems) != 1 {
		r.violation("want one record, got %v", records)
	}
	r.phononctl(s.cluster, "records", verb, resourceOf(client), fmt.Sprint(records.Elems[0].Field("generation").Int), "--yes")
}

// recoverAndUseLostSide recovers a cluster from a node that has missed stored generations. Then the lost nodes return
// while the survivor is down. They have the cluster's id, but the guards are ahead of them.
func (r *run) recoverAndUseLostSide(s *site) {
	r.replaceCluster(s, r.backUp(s.cluster), 3)
	a, client := pick(r, s.apps), pick(r, clients)
	survivor, lost := s.cluster.Nodes()[0], s.cluster.Nodes()[1:]
	r.await(func() error {
		_, err := s.cluster.AwaitConvergence(r.ctx)
		return err
	})
	r.must(survivor.Kill())
	r.count(a)
	r.record(s, client)
	r.must(s.cluster.Close())

	r.notef("recover from %s", survivor.ID)
	r.must(survivor.Start())
	for _, group := range []string{"system", rig.Region} {
		r.await(func() error {
			_, err := survivor.Recover(group)
			return err
		})
	}
	r.count(a)
	r.record(s, client)

	r.notef("the lost nodes return")
	r.must(survivor.Kill())
	r.startNodes(lost...)
	r.refuseStrays(s, s.cluster, a, client, "which this cluster has not stored", "has only reached")
	r.must(s.cluster.Close())
	r.startNodes(survivor)
	r.count(a)
	r.record(s, client)
}

// refuseStrays gives events that belong in no table to an aggregator and to sqlguard, on a cluster that must not write
// the site's database.
func (r *run) refuseStrays(s *site, c cluster, a *app, client, aggregatorsCause, recordsCause string) {
	wrong := r.rightSetup(a)
	wrong.addr = c.node().Addr()
	r.addOnce(wrong, r.someEvents()).refused(aggregatorsCause)
	r.recordOnce(client, c, s.database.path, r.newEvents(1)[0]).close().refused(recordsCause)
}

// markRefresh is how much later than its last write a cluster must write again for sqlguard's table to show that.
const markRefresh = time.Second

// practiceRestore connects a restored copy to the database, while the site's cluster is still in use.
func (r *run) practiceRestore(s *site) {
	a, client := pick(r, s.apps), pick(r, clients)
	practice := r.restoredCluster(r.backUp(s.cluster), 1)
	r.count(a)
	proctest.Sleep(r.ctx, time.Until(s.recorded.Add(markRefresh)))
	r.record(s, client)
	r.refuseStrays(s, practice, a, client, otherClusters, "was not restored after that write")
	r.must(practice.Close())
	r.count(a)
	r.record(s, client)
}

// rebuild replaces the cluster with an empty one, which the operator then admits to each guard.
func (r *run) rebuild(s *site) {
	r.must(s.cluster.Close())
	s.cluster = r.newCluster(1)
	for _, a := range s.apps {
		r.followFor(a, r.addOnce(r.rightSetup(a), a.expect(r.someEvents())).refused(otherClusters))
		r.count(a)
	}
	client := pick(r, clients)
	w := r.recordOnce(client, s.cluster, s.database.path, r.expectRecord(s, client))
	r.follow(s.cluster, w.close().refused("belongs to the cluster"))
	r.record(s, client)
}
