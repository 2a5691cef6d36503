// Command bareraft is one replica of hashicorp/raft on raft-wal, with the library's own transport, an empty state
// machine and a minimal RESP listener. "make bench" measures phonond against it: the difference is what phonond adds
// to the library.
//
//	bareraft DIR CLIENT_ADDRESS RAFT_ADDRESS ALL_RAFT_ADDRESSES...
//
// Every command but PING becomes one log entry, and is answered with the entry's index. A follower answers with an error.
package main

import (
	"errors"
	"io"
	"log"
	"math"
	"os"
	"runtime/debug"
	"time"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/tidwall/redcon"
)

func main() {
	if len(os.Args) < 5 {
		log.Fatal("usage: bareraft DIR CLIENT_ADDRESS RAFT_ADDRESS ALL_RAFT_ADDRESSES...")
	}
	debug.SetGCPercent(1600) // collect every 64 MiB, so that the tiny heap does not slow the baseline down
	r, err := startRaft(os.Args[1], os.Args[3], os.Args[4:])
	if err != nil {
		log.Fatal(err)
	}
	log.Fatal(redcon.ListenAndServe(os.Args[2], func(c redcon.Conn, cmd redcon.Command) { serve(r, c, cmd) }, nil, nil))
}

func serve(r *raft.Raft, c redcon.Conn, cmd redcon.Command) {
	if string(cmd.Args[0]) == "PING" {
		c.WriteString("PONG")
		return
	}
	f := r.Apply(cmd.Raw, 0)
	if err := f.Error(); err != nil {
		c.WriteError("ERR " + err.Error())
		return
	}
	c.WriteUint64(f.Index())
}

// startRaft starts a new replica. The sizes of segments and of the cache are phonond's.
func startRaft(dir, self string, all []string) (*raft.Raft, error) {
	conf := raft.DefaultConfig()
	conf.LocalID = raft.ServerID(self)
	conf.LogLevel = "off"
	conf.NoLegacyTelemetry = true
	conf.SnapshotThreshold = math.MaxInt64
	store, err := wal.Open(dir, wal.WithSegmentSize(8<<20))
	if err != nil {
		return nil, err
	}
	logs, err := raft.NewLogCache(512, store)
	if err != nil {
		return nil, err
	}
	transport, err := raft.NewTCPTransport(self, nil, 3, 10*time.Second, io.Discard)
	if err != nil {
		return nil, err
	}
	var members raft.Configuration
	for _, addr := range all {
		members.Servers = append(members.Servers, raft.Server{
			ID:      raft.ServerID(addr),
			Address: raft.ServerAddress(addr),
		})
	}
	snapshots := raft.NewDiscardSnapshotStore()
	if err := raft.BootstrapCluster(conf, logs, store, snapshots, transport, members); err != nil {
		return nil, err
	}
	return raft.NewRaft(conf, emptyMachine{}, logs, store, snapshots, transport)
}

type emptyMachine struct{}

func (emptyMachine) Apply(*raft.Log) any                 { return nil }
func (emptyMachine) Snapshot() (raft.FSMSnapshot, error) { return nil, errors.ErrUnsupported }
func (emptyMachine) Restore(io.ReadCloser) error         { return errors.ErrUnsupported }
