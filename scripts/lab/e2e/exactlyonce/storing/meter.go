//go:build unix

package storing

import (
	"bufio"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"

	"phonond/scripts/harness/respclient"
)

// meter relays a worker's connections to a node, and counts the traffic.
type meter struct {
	listener net.Listener
	running  sync.WaitGroup
	commands atomic.Int64 // REF.* commands
	bytes    atomic.Int64 // of all replies
}

func startMeter(node string) (*meter, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	m := &meter{listener: listener}
	m.running.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			m.running.Go(func() { m.relay(conn, node) })
		}
	})
	return m, nil
}

func (m *meter) relay(worker net.Conn, addr string) {
	defer worker.Close()
	node, err := net.Dial("tcp", addr)
	if err != nil {
		return
	}
	defer node.Close()
	m.running.Go(func() {
		io.Copy(worker, io.TeeReader(node, m))
		worker.Close()
	})
	for in := bufio.NewReader(io.TeeReader(worker, node)); ; {
		command, err := respclient.Read(in)
		if err != nil {
			return
		}
		if len(command.Elems) > 0 && strings.HasPrefix(strings.ToUpper(command.Elems[0].Str), "REF.") {
			m.commands.Add(1)
		}
	}
}

// Write counts the bytes of replies.
func (m *meter) Write(b []byte) (int, error) {
	m.bytes.Add(int64(len(b)))
	return len(b), nil
}

// close stops the meter. The worker must have exited.
func (m *meter) close() {
	m.listener.Close()
	m.running.Wait()
}
