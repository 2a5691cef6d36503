package integration

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"phonond/redisproto/command"
	"phonond/scripts/harness/virtualtime"
)

func TestTrafficCountsOnlyClientsOfAllNodes(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		c := New(t, Region{Name: "us", Nodes: 3})
		defer c.Close()
		c.StartAll()
		importer := c.Client("us-1")
		defer importer.Close()
		other := c.Client("us-2")
		defer other.Close()
		expect := func(after string, want int64) {
			t.Helper()
			synctest.Wait()
			for _, name := range []string{"PHONON.IMPORT", "PHONON.RESTORE"} {
				if got := importer.Do(name, "TRAFFIC"); got.IsError() || got.Int != want {
					t.Errorf("after %s: %s TRAFFIC = %v, want %d", after, name, got, want)
				}
			}
		}
		time.Sleep(time.Second)
		importer.Do("HELLO", "2", "SETNAME", command.BulkClientName)
		importer.Do("SET", "key", "text")
		session := other.Do("SESSION.OPEN", "5000").Str
		for _, poll := range []string{
			"PING", "INFO", "DBSIZE", "PHONON.STATUS", "BLPOP queue 0.01", "INCR key",
			"SESSION.KEEPALIVE " + session, "REF.CLAIM resource worker SESSION " + session,
		} {
			other.Do(strings.Fields(poll)...)
			expect(poll, 0)
		}
		other.Do("GET", "missing")
		other.Do("SET", "key", "value")
		expect("a read and a write", 2)
		c.Stop("us-3")
		time.Sleep(time.Second)
		expect("a quiet second without one node", 0)
	})
}
