package transport

import (
	"context"
	"net"
	"slices"
	"time"

	"phonond/cluster/internal/tasks"
)

// Delay wraps n with artificial latency, so that a development cluster on one machine behaves like several
// regions. A dialled connection is delayed by oneWay(addr) in each direction, and dialling takes a round trip.
// Accepted connections are not wrapped, because the dialler already adds the delay.
func Delay(n Network, oneWay func(addr string) time.Duration) Network {
	return delayNetwork{Network: n, oneWay: oneWay}
}

type delayNetwork struct {
	Network
	oneWay func(addr string) time.Duration
}

func (n delayNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	delay := n.oneWay(addr)
	if delay <= 0 {
		return n.Network.Dial(ctx, addr)
	}
	if !tasks.Sleep(ctx, 2*delay) {
		return nil, ctx.Err()
	}
	conn, err := n.Network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	near, far := net.Pipe()
	go copyDelayed(far, conn, delay)
	go copyDelayed(conn, far, delay)
	return delayed{Conn: near, real: conn}, nil
}

// delayed is the caller's end of a delayed connection. It reports the real connection's addresses.
type delayed struct {
	net.Conn
	real net.Conn
}

func (d delayed) LocalAddr() net.Addr  { return d.real.LocalAddr() }
func (d delayed) RemoteAddr() net.Addr { return d.real.RemoteAddr() }

// chunk is a chunk of data in flight, with its arrival time.
type chunk struct {
	at    time.Time
	bytes []byte
}

// Each direction has up to maxChunks chunks of chunkBytes in flight: enough for 28 MB/s at 150 ms one-way
// latency.
const (
	maxChunks  = 64
	chunkBytes = 64 << 10
)

// copyDelayed copies from one connection to the other, delaying both data and EOF by delay.
func copyDelayed(from, to net.Conn, delay time.Duration) {
	inFlight := make(chan chunk, maxChunks)
	go func() {
		defer to.Close()
		for p := range inFlight {
			time.Sleep(time.Until(p.at))
			if len(p.bytes) == 0 { // an empty write to a net.Pipe would block until the next read
				continue
			}
			if _, err := to.Write(p.bytes); err != nil {
				from.Close()
			}
		}
	}()
	defer close(inFlight)
	for buf := make([]byte, chunkBytes); ; {
		n, err := from.Read(buf)
		inFlight <- chunk{at: time.Now().Add(delay), bytes: slices.Clone(buf[:n])}
		if err != nil {
			return
		}
	}
}
