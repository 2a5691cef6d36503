package transport

import (
	"context"
	"net"
	"slices"
	"time"
)

// Delay returns n with latency, so that a development cluster on one machine behaves like several
// regions. Bytes in each direction of a dialled connection arrive after oneWay(addr), and dialling
// takes a round trip. Accepted connections are not delayed, because their other end was dialled.
func Delay(n Network, oneWay func(addr string) time.Duration) Network {
	return delayNetwork{n, oneWay}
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
	select {
	case <-time.After(2 * delay):
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	conn, err := n.Network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	near, far := net.Pipe()
	go carry(far, conn, delay)
	go carry(conn, far, delay)
	return delayed{near, conn}, nil
}

// delayed is the near end of a connection, with the addresses of the real one.
type delayed struct {
	net.Conn
	real net.Conn
}

func (d delayed) LocalAddr() net.Addr  { return d.real.LocalAddr() }
func (d delayed) RemoteAddr() net.Addr { return d.real.RemoteAddr() }

// parcel has bytes on their way, and when they arrive.
type parcel struct {
	at    time.Time
	bytes []byte
}

// In each direction, a connection has up to maxParcels on their way, of parcelBytes at the most: enough for 28 MB/s at 150 ms each way.
const (
	maxParcels  = 64
	parcelBytes = 64 << 10
)

// carry copies bytes from one connection to the other, where they arrive after delay. So does the end.
func carry(from, to net.Conn, delay time.Duration) {
	way := make(chan parcel, maxParcels)
	go func() {
		defer to.Close()
		for p := range way {
			time.Sleep(time.Until(p.at))
			if len(p.bytes) == 0 { // net.Pipe would wait for a reader
				continue
			}
			if _, err := to.Write(p.bytes); err != nil {
				from.Close()
			}
		}
	}()
	defer close(way)
	for buf := make([]byte, parcelBytes); ; {
		n, err := from.Read(buf)
		way <- parcel{time.Now().Add(delay), slices.Clone(buf[:n])}
		if err != nil {
			return
		}
	}
}
