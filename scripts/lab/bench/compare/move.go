//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
)

const (
	moveRTT    = 60 * time.Millisecond
	movePrefix = "user:"
	moveKeys   = 128_000 // six seconds at the goal's rate
	moveValue  = 1000    // bytes
	moveMB     = moveKeys * moveValue / 1e6
	moveRounds = 3 // at most
	// A round ends with the first progress after moveWatch, so that a slow move need not finish. It fails
	// without progress for moveStall.
	moveWatch = 8 * time.Second
	moveStall = 30 * time.Second
	slots     = 16384
)

// compareMoves prints how fast keys move between two regions of a cluster with the goal "region", and what that
// costs other clients. Only one cluster runs at a time, so rounds cannot be interleaved. Several builds are instead
// measured twice, the second time in reverse order, which cancels a drift in the machine's speed.
func (s *servers) compareMoves(ctx context.Context, o options) error {
	rates := s.report.target(fmt.Sprintf("move at %d ms, idle cluster, MB/s", moveRTT.Milliseconds()), 5, 20)
	shares := s.report.target("throughput that other clients keep during a move", 0.9, 0)
	fmt.Printf("| move of %.0f MB, %s, %v | idle, MB/s | after its first progress | CPUs busy | beside %d writers, MB/s | their ops/s | in pauses of the move | ratio |\n|---%s|\n",
		moveMB, goalRegion.title, moveRTT, targetClients, strings.Repeat("|--:", 7))
	order, results := o.builds(), map[string]*moveResults{}
	if len(order) > 1 {
		slices.Reverse(order)
		order = append(o.builds(), order...)
	}
	for _, b := range order {
		if results[b.name] == nil {
			results[b.name] = &moveResults{}
		}
		if err := measureMoves(ctx, o, b, s.dir, results[b.name]); err != nil {
			return fmt.Errorf("%s: %w", b.name, err)
		}
	}
	for _, b := range o.builds() {
		r := results[b.name]
		mid := func(rounds []float64) float64 { return proctest.Quantile(rounds, 0.5) }
		rates[b.name], shares[b.name] = mid(r.idle), mid(r.during)/mid(r.paused)
		fmt.Printf("| %s | %.2f | %.2f | %.2f | %.2f | %.0f | %.0f | %.2f |\n",
			b.name, rates[b.name], mid(r.steady), mid(r.cpus), mid(r.loaded), mid(r.during), mid(r.paused),
			shares[b.name])
	}
	fmt.Println()
	return nil
}

// moveResults holds a figure for each round.
type moveResults struct {
	idle, steady, loaded []float64 // MB/s
	cpus                 []float64 // kept busy by the nodes and the relay, which shows whether the machine is the limit
	during, paused       []float64 // operations per second of the other clients
}

// measureMoves starts a cluster, and adds its rounds to r.
func measureMoves(ctx context.Context, o options, b build, parent string, r *moveResults) error {
	dir, err := os.MkdirTemp(parent, moving+"-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	l, err := startLinks(ctx, moveRTT)
	if err != nil {
		return err
	}
	defer l.stop()
	starting, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	w, err := goalRegion.startPhonond(starting, l, dir, b.program, b.config, o.profile)
	defer w.stop()
	if err != nil {
		return err
	}
	value := strings.Repeat("x", moveValue)
	set := func(i int) []string { return []string{"SET", fmt.Sprint(movePrefix, i), value} }
	if err := sendAll(ctx, w.leader, moveKeys, set); err != nil {
		return err
	}
	m := &mover{addr: w.leader, regions: [2]string{home, away}, last: progress{done: true}}
	rounds := min(o.rounds, moveRounds)
	for range rounds {
		meter, err1 := startMeter(append(w.pids, l.relay.Pid()))
		points, err2 := m.watch(ctx, moveWatch)
		used, err3 := meter.result(1, nil)
		if err := errors.Join(err1, err2, err3); err != nil {
			return err
		}
		r.cpus = append(r.cpus, used.cpus())
		r.idle, r.steady = append(r.idle, rate(points)), append(r.steady, rate(points[min(1, len(points)-2):]))
	}
	for range rounds {
		if err := m.besideWriters(ctx, 2*o.each, r); err != nil {
			return err
		}
	}
	return nil
}

// progress is how far a move had come at some time.
type progress struct {
	at          time.Time
	mb          float64
	done, still bool // still is true if no keys are in transit
}

// rate returns the MB/s between the first and the last point.
func rate(points []progress) float64 {
	first, last := points[0], points[len(points)-1]
	return (last.mb - first.mb) / last.at.Sub(first.at).Seconds()
}

// mover moves the keys back and forth between two regions.
type mover struct {
	addr    string
	regions [2]string // the source and the destination of the next move
	last    progress  // when the current move began, or last advanced
}

func (m *mover) place(args ...string) error {
	_, err := proctest.Call(m.addr, append([]string{"PHONON.PLACE"}, args...)...)
	return err
}

func (m *mover) poll() (progress, error) {
	v, err := proctest.Call(m.addr, "PHONON.PLACE", "LIST")
	p := progress{at: time.Now(), mb: moveMB, done: v.Field("moved_percent").Int == 100, still: v.Field("still").Int == 1}
	if !p.done {
		// Whole percents are too coarse for a slow move. The count of slots is a sum over all groups, and those
		// without keys to move soon reach the end.
		source := v.Field("slots").Int - int64(len(goalRegion.regions)-1)*slots
		p.mb *= float64(max(source, 0)) / slots
	}
	return p, err
}

// watch starts a move unless one is under way, and follows it to its end or its first progress after d. It
// returns at least two points, the first of which is the start or the previous progress.
func (m *mover) watch(ctx context.Context, d time.Duration) ([]progress, error) {
	began := time.Now()
	if m.last.done {
		if err := m.place("PREFIX", movePrefix, m.regions[1]); err != nil {
			return nil, err
		}
		m.last, m.regions = progress{at: began}, [2]string{m.regions[1], m.regions[0]}
	}
	points := []progress{m.last}
	for len(points) < 2 || !m.last.done && time.Since(began) < d {
		err := proctest.Within(ctx, moveStall, func() error {
			p, err := m.poll()
			if err == nil && !p.done && p.mb <= m.last.mb {
				err = fmt.Errorf("the move makes no progress after %.1f MB", p.mb)
			}
			if err == nil {
				m.last = p
			}
			return err
		})
		if err != nil {
			return nil, err
		}
		points = append(points, m.last)
	}
	return points, nil
}

// besideWriters adds a round to r, in which clients write other keys for d while the move is paused, and for d
// while it runs.
func (m *mover) besideWriters(ctx context.Context, d time.Duration, r *moveResults) error {
	write := func() (result, error) { return drive(ctx, plainAt(m.addr), nil, workloads["set"], targetClients, d) }
	if err := m.pause(ctx); err != nil {
		return err
	}
	paused, err := write()
	if err = errors.Join(err, m.place("RESUME")); err != nil {
		return err
	}
	// A move that ends before the clients do would flatter their throughput. The second attempt has a whole move.
	for attempt := 0; ; attempt++ {
		if _, err := m.watch(ctx, 0); err != nil {
			return err
		}
		from := m.last
		during, err := write()
		if err != nil {
			return err
		}
		if m.last, err = m.poll(); err != nil {
			return err
		}
		if !m.last.done || attempt > 0 {
			r.paused, r.during = append(r.paused, paused.perSecond), append(r.during, during.perSecond)
			r.loaded = append(r.loaded, rate([]progress{from, m.last}))
			return nil
		}
	}
}

// pause pauses the move, and waits until no keys are in transit.
func (m *mover) pause(ctx context.Context) error {
	if err := m.place("PAUSE"); err != nil {
		return err
	}
	return proctest.Within(ctx, moveStall, func() (err error) {
		if m.last, err = m.poll(); err == nil && !m.last.still {
			err = errors.New("the move does not pause")
		}
		return err
	})
}
