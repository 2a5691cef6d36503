//go:build unix

package mixing

import (
	"fmt"
	"strconv"
)

// The steps in this file give a worker the wrong database, table or name.

const otherClusters = "its guard belongs to the cluster"

// countFromOtherCluster runs a copy of the other site's program here, but with that site's database. The copy may have
// used its own before.
func (r *run) countFromOtherCluster(s *site) {
	original := pick(r, r.otherSite(s).apps)
	a := &app{site: s, db: original.db, name: original.name, table: original.table, callback: original.callback}
	r.createTable(s.database, a.table)
	store := func() {
		r.addOnce(r.rightSetup(a), a.expect(r.someEvents())).accepted()
		a.noteStored()
	}
	if r.coin() {
		store()
	}
	wrong := r.rightSetup(a)
	wrong.database = original.site.database.path
	r.addOnce(wrong, a.expect(r.someEvents())).refused(otherClusters)
	store()
	r.count(original)
}

func (r *run) recordFromOtherCluster(s *site) {
	client, other := pick(r, clients), r.otherSite(s)
	r.recordOnce(client, s.cluster, other.database.path, r.expectRecord(s, client)).close().refused("belongs to the cluster")
	r.record(s, client)
	r.record(other, client)
}

// useTestDatabase has a test with an empty database use the cluster, while rows wait there.
func (r *run) useTestDatabase(s *site) {
	empty := r.newDatabase()
	for _, a := range s.apps {
		r.createTable(empty, a.table)
		wrong := r.rightSetup(a)
		wrong.database = empty.path
		r.addOnce(wrong, a.expect(r.someEvents())).refused("it has no guard")
		r.count(a)
	}
}

// useOldDatabase connects to a copy that lacks the last generations.
func (r *run) useOldDatabase(s *site) {
	a, old := pick(r, s.apps), r.copyDatabase(s.database)
	r.count(a)
	wrong := r.rightSetup(a)
	wrong.database = old.path
	r.addOnce(wrong, a.expect(r.someEvents())).refused("the database is behind")
	r.count(a)
}

// nameOtherTable starts a worker with another table, while rows wait. The aggregator then stays, or moves there.
func (r *run) nameOtherTable(s *site) {
	a := s.apps[0]
	r.leaveRows(a)
	wrong := r.rightSetup(a)
	wrong.table = r.newName("counts")
	r.createTable(s.database, wrong.table)
	refusal := r.counter(wrong).close().refused("is stored in the table")
	if r.coin() {
		r.followFor(a, refusal)
		a.table = wrong.table
	}
	r.count(a)
}

// renameTable renames a table that only the guard remembers, because the aggregator was deleted.
func (r *run) renameTable(s *site) {
	a, name := s.apps[0], r.newName("counts")
	r.count(a) // a recovery may have left a generation in the queue
	conn, err := s.cluster.node().Dial()
	r.must(err)
	defer conn.Close()
	r.await(func() error { // until the session of a killed worker has ended
		_, err := conn.MustPipe([][]string{{"SELECT", strconv.Itoa(a.db)}, {"AGG.FORGET", a.name}})
		return err
	})

	r.sql(s.database, fmt.Sprintf("ALTER TABLE %s RENAME TO %s", a.table, name))
	s.database.tables[name] = s.database.tables[a.table]
	delete(s.database.tables, a.table)
	a.table = name
	r.followFor(a, r.addOnce(r.rightSetup(a), a.expect(r.someEvents())).refused("the guard covers the table"))
	r.count(a)
}

// renameAggregator reads a file under another name or database number. The program then goes back, or keeps the change.
func (r *run) renameAggregator(s *site) {
	a := pick(r, s.apps)
	wrong := r.rightSetup(a)
	if r.coin() {
		wrong.db += 2
	} else {
		wrong.name = r.newName("app")
	}
	f := pick(r, a.files)
	w := r.counter(wrong)
	w.do(f.readFrom(f.gone)...)
	refusal := w.close().refused("would count twice")
	if r.coin() {
		a.db, a.name = wrong.db, wrong.name
		r.followFor(a, refusal)
	} else if wrong.db != a.db {
		a.refusedNamesake = true
	}
	r.count(a)
}
