package backup_test

import (
	"fmt"
	"testing"
	"time"

	"phonond/cluster/test/clustertest"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/feature"
)

// blockAfter returns a backup of the keys that a command creates.
func blockAfter(t *testing.T, args ...string) (block string) {
	m := fsm.New(fsm.Config{Table: fsm.DataCommands()})
	calls := append(fsm.Call(fsm.SetLevel, fmt.Sprint(feature.Highest)), fsm.Call(args...)...)
	request := oplog.Request{Kind: oplog.FromLeader, Calls: calls}
	if _, err := m.Apply(1, 1, &oplog.Entry{Epoch: m.Epoch(), Term: 1, Requests: []oplog.Request{request}}); err != nil {
		t.Fatal(err)
	}
	for b := range m.Backup().Blocks(fsm.BackupBlock) {
		block = string(b)
	}
	return block
}

// A node is partitioned at each round trip of a request in turn, and rejoins after another has cancelled the restore.
func TestDelayedRequestOfACancelledRestoreChangesNothing(t *testing.T) {
	t.Parallel()
	const key, nodelist, roundTrip = "k", "phonon_r.nodelist", 10 * time.Millisecond
	requests := map[string]func(id string) []string{
		"keys":       func(id string) []string { return []string{"LOAD", id, blockAfter(t, "SET", key, "backup")} },
		"node lists": func(id string) []string { return []string{"LOAD", id, blockAfter(t, "HSET", nodelist, "a", "1")} },
		"cancel":     func(string) []string { return []string{"CANCEL"} },
		"rerun":      func(id string) []string { return []string{"BEGIN", id + "-again", "1"} },
	}
	for name, request := range requests {
		t.Run(name, func(t *testing.T) {
			clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
				client := c.Client("solo-2")
				defer client.Close()
				c.WaitLevel(client)
				c.Net.Latency("solo-1", "solo-2", roundTrip)
				for delay := roundTrip / 4; ; delay += roundTrip {
					c.Transfer("system", "solo-2")
					c.Transfer("solo", "solo-2")
					id := fmt.Sprint("after-", delay)
					if v := client.Do("PHONON.RESTORE", "BEGIN", id, "1"); v.IsError() {
						t.Fatal(v.Str)
					}
					reply := c.Async("solo-1", append([]string{"PHONON.RESTORE"}, request(id)...)...)
					select {
					case v := <-reply:
						if v.IsError() || delay < roundTrip {
							t.Errorf("reply %+v within %v, want success after at least a round trip", v, delay)
						}
						return
					case <-time.After(delay):
					}

					c.PartitionFromPeers("solo-1")
					c.Wait("a write after the cancellation", func() bool {
						client.Do("PHONON.RESTORE", "CANCEL")
						return client.Do("SET", key, "client").Str == "OK"
					})
					c.Net.HealAll()
					<-reply
					c.WaitReady("solo-1")
					if value, keys := client.Do("GET", key), client.Do("DBSIZE"); value.Str != "client" || keys.Int != 1 {
						t.Fatalf("partition after %v: GET = %q with %d keys, want only the client's write", delay, value.Str, keys.Int)
					}
					client.Do("DEL", key)
				}
			}, clustertest.Region{Name: "solo", Nodes: 3})
		})
	}
}

// A client writes just before BEGIN shuts it out, and the node crashes before it notices the key. Status then advises a
// rerun or a cancellation.
func TestInterruptedBeginDoesNotClaimTheKeysOfClients(t *testing.T) {
	t.Parallel()
	for _, advice := range [][]string{{"PHONON.RESTORE", "CANCEL"}, {"PHONON.RESTORE", "BEGIN", "again", "1"}} {
		t.Run(advice[1], func(t *testing.T) {
			clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
				client := c.Client("solo-2")
				defer client.Close()
				c.WaitLevel(client)
				c.Transfer("system", "solo-2")
				c.Transfer("solo", "solo-2")
				c.Net.Latency("solo-1", "solo-2", 10*time.Millisecond)
				reply := c.Async("solo-1", "PHONON.RESTORE", "BEGIN", "id", "1")
				time.Sleep(100 * time.Millisecond) // it has found database 0 empty, and is asking for the others
				client.Do("SET", "k", "client")
				for client.Do("PHONON.RESTORE", "STATE").Field("id").Str == "" {
					if len(reply) > 0 {
						t.Fatalf("BEGIN = %+v before it has shut clients out", <-reply)
					}
					time.Sleep(time.Millisecond)
				}
				c.Crash("solo-1")
				c.Start("solo-1")
				c.WaitReady("solo-1")

				c.Wait("clients to be readmitted", func() bool {
					if v := client.Do(advice...); advice[1] == "BEGIN" && !v.IsError() {
						t.Fatal("the rerun has begun, although a client has written")
					}
					return !client.Do("GET", "k").IsError()
				})
				if v := client.Do("GET", "k"); v.Str != "client" {
					t.Errorf("GET = %+v, want the client's write", v)
				}
			}, clustertest.Region{Name: "solo", Nodes: 3})
		})
	}
}
