package proctest

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Traffic is the load generator. Its clients run concurrently, and each performs one operation at a time until its
// first error. What they send, and how they check the replies, is up to Send: see [Load] for an example.
type Traffic struct {
	Clients int
	// Rate is the total number of operations per second, or 0 for no limit. With a rate, latency counts from the time
	// at which an operation was due, which avoids coordinated omission.
	Rate int
	// Pause is how long a client rests after each operation. Unlike with Rate, it does not catch up after a stall.
	Pause time.Duration
	// Dial, if set, opens a client's connection, which is closed when the client stops.
	Dial func(client int) (*Conn, error)
	Send func(Op) error
}

// Op is an operation that a client of [Traffic] is to perform.
type Op struct {
	Client int
	N      int // the number of the client's earlier operations
	Due    time.Time
	Conn   *Conn // from Dial
}

// Start runs the clients until ctx is done or stop is called. stop lets each finish its operation, and returns their
// errors. It may be called more than once.
func (t Traffic) Start(ctx context.Context) (stop func() error) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() { done <- t.run(func(int) bool { return ctx.Err() == nil }, func(int, time.Duration) {}) }()
	return sync.OnceValue(func() error {
		cancel()
		return <-done
	})
}

// Measure runs each client while more, given the number of its operations so far, returns true. It returns the
// latencies of all successful operations.
func (t Traffic) Measure(more func(sent int) bool) (Latencies, error) {
	all := make([]Latencies, t.Clients)
	err := t.run(more, func(client int, took time.Duration) { all[client] = append(all[client], took) })
	return slices.Concat(all...), err
}

func (t Traffic) run(more func(sent int) bool, record func(client int, took time.Duration)) error {
	began := time.Now()
	return Parallel(t.Clients, func(client int) (err error) {
		stagger := t.interval() * time.Duration(client) / time.Duration(t.Clients)
		op := Op{Client: client, Due: began.Add(stagger)}
		if t.Dial != nil {
			op.Conn, err = t.Dial(client)
			if err != nil {
				return err
			}
			defer op.Conn.Close()
		}
		for ; more(op.N); op.N++ {
			if t.Rate == 0 {
				op.Due = time.Now()
			} else {
				time.Sleep(time.Until(op.Due))
			}
			if err := t.Send(op); err != nil {
				return err
			}
			record(client, time.Since(op.Due))
			op.Due = op.Due.Add(t.interval())
			time.Sleep(t.Pause)
		}
		return nil
	})
}

// interval returns the time between two operations of a client.
func (t Traffic) interval() time.Duration {
	if t.Rate == 0 {
		return 0
	}
	return time.Duration(t.Clients) * time.Second / time.Duration(t.Rate)
}

// MeasureDuring calls work while closed-loop clients, spread over addrs, each send command(client, i) for i =
// 0, 1, ..., at least once. It returns the latencies of all commands, and fails on an error reply.
func MeasureDuring(
	addrs []string, clients int, command func(client, i int) []string, work func() error,
) (Latencies, error) {
	var over atomic.Bool
	worked := make(chan error, 1)
	go func() {
		defer over.Store(true)
		worked <- work()
	}()

	traffic := Traffic{
		Clients: clients,
		Dial:    func(client int) (*Conn, error) { return Dial(addrs[client%len(addrs)]) },
		Send: func(op Op) error {
			_, err := op.Conn.Must(command(op.Client, op.N)...)
			return err
		},
	}
	latencies, err := traffic.Measure(func(sent int) bool { return sent == 0 || !over.Load() })
	return latencies, errors.Join(err, <-worked)
}
