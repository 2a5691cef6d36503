package proctest

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"
)

// Traffic is a load generator that measures latency. Each client has one command in flight. Unlike [Load], it checks
// only that no reply is an error.
type Traffic struct {
	Clients int
	// Rate is the total number of commands per second, or 0 for no limit. With a rate, latency counts from the time
	// at which a command was due, which avoids coordinated omission.
	Rate int
	Dial func(client int) (*Conn, error)
	// Command returns a client's command number i, counted from 0.
	Command func(client, i int, due time.Time) []string
}

// Measure runs each client while more, given the number of commands that the client has sent, returns true. A client
// stops at its first error. Measure returns the latencies of all successful commands.
func (t Traffic) Measure(more func(sent int) bool) (Latencies, error) {
	began := time.Now()
	all := make([]Latencies, t.Clients)
	err := Parallel(t.Clients, func(client int) (err error) {
		stagger := t.interval() * time.Duration(client) / time.Duration(t.Clients)
		all[client], err = t.runClient(client, began.Add(stagger), more)
		return err
	})
	return slices.Concat(all...), err
}

// interval returns the time between two commands of a client.
func (t Traffic) interval() time.Duration {
	if t.Rate == 0 {
		return 0
	}
	return time.Duration(t.Clients) * time.Second / time.Duration(t.Rate)
}

func (t Traffic) runClient(client int, due time.Time, more func(sent int) bool) (Latencies, error) {
	conn, err := t.Dial(client)
	if err != nil {
		return nil, err
	}
	defer conn.Close()

	var latencies Latencies
	for i := 0; more(i); i++ {
		if t.Rate == 0 {
			due = time.Now()
		} else {
			time.Sleep(time.Until(due))
		}
		if _, err := conn.Must(t.Command(client, i, due)...); err != nil {
			return latencies, err
		}
		latencies = append(latencies, time.Since(due))
		due = due.Add(t.interval())
	}
	return latencies, nil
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
		Command: func(client, i int, _ time.Time) []string { return command(client, i) },
	}
	latencies, err := traffic.Measure(func(sent int) bool { return sent == 0 || !over.Load() })
	return latencies, errors.Join(err, <-worked)
}
