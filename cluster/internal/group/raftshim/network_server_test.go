package raftshim

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"phonond/scripts/harness/virtualtime"
)

func TestSnapshotFromSilentSenderFails(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		const timeout, parts = 10 * time.Second, 5
		n := &network{timeout: timeout, rpcs: make(chan raft.RPC), open: t.Context()}
		near, far := net.Pipe()
		go n.serve(n.newConn(near))
		go func() {
			c := n.newConn(far)
			c.w.WriteByte(rpcInstallSnapshot)
			c.encode(&raft.InstallSnapshotRequest{Size: 100})
			c.w.Flush()
			for range parts {
				time.Sleep(timeout / 2)
				far.Write([]byte("x"))
			}
		}()

		rpc, began := <-n.rpcs, time.Now()
		data, err := io.ReadAll(rpc.Reader)
		io.Copy(io.Discard, rpc.Reader) // as raft does after a failure
		took := time.Since(began)
		if len(data) != parts || !errors.Is(err, os.ErrDeadlineExceeded) || took != parts*timeout/2+timeout {
			t.Errorf("read %q, and then %v after %v", data, err, took)
		}
	})
}
