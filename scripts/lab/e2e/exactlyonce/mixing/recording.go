//go:build unix

package mixing

import (
	"errors"
	"strings"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// Each client has one resource, because the two cannot read each other's records. It has the same name at all sites.
const collection = "keys"

func resourceOf(client string) string { return rig.Resource(client, collection, client) }

// recordOnce starts a worker that gives an event to sqlguard, and flushes.
func (r *run) recordOnce(client string, c cluster, database, key string) *worker {
	w := r.startWorker("recording", setup{
		client: client, addr: c.node().Addr(), name: collection, database: database, table: recordsTable,
	})
	w.do("set", client, key)
	w.do("flush")
	return w
}

// expectRecord returns a new event that sqlguard must store at a site.
func (r *run) expectRecord(s *site, client string) string {
	key := r.newEvents(1)[0]
	s.unrecorded[client] = append(s.unrecorded[client], key)
	return key
}

// record runs a right worker with a new event. Afterwards, the table must have all of the client's events.
func (r *run) record(s *site, client string) {
	if len(s.unrecorded[client]) > 0 {
		r.storeWaiting(s, client, 0)
	}
	r.recordOnce(client, s.cluster, s.database.path, r.expectRecord(s, client)).close().accepted()
	r.noteRecorded(s, client)
}

// storeWaiting runs a right worker until the client's resource has no record left, except for so many dead letters.
func (r *run) storeWaiting(s *site, client string, letters int) (dead []resp.Value) {
	w := r.startWorker("recording", setup{
		client: client, addr: s.cluster.node().Addr(), name: collection, database: s.database.path, table: recordsTable,
	})
	r.await(func() error {
		records, err := s.cluster.node().Call("REF.RECORDS", "PREFIX", resourceOf(client))
		dead = records.Elems
		for _, record := range records.Elems {
			if record.Field("state").Str != "dead" {
				err = errors.Join(err, errors.New("a record waits after the error: "+record.Field("error").Str))
			}
		}
		return err
	})
	w.close().accepted()
	if len(dead) != letters {
		r.violation("want %d dead letters, got %v", letters, dead)
	}
	return dead
}

func (r *run) noteRecorded(s *site, client string) {
	s.database.tables[recordsTable] = append(s.database.tables[recordsTable], s.unrecorded[client]...)
	s.unrecorded[client], s.recorded = nil, time.Now()
	r.checkTables()
}

// leaveRecord leaves a finished record in the cluster, by a worker whose database is down.
func (r *run) leaveRecord(s *site, client string) {
	down := strings.Replace(s.database.path, r.dir, r.dir+"/missing", 1)
	r.recordOnce(client, s.cluster, down, r.expectRecord(s, client)).close().failed("", "unable to open")
}
