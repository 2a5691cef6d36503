package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"phonond/cluster/shared/cli"
	"phonond/cmd/internal/poll"
	"phonond/cmd/internal/transfer"
)

// progress shows the progress of a long command: as a bar on a terminal, else as lines.
type progress struct {
	w     io.Writer
	bar   bool
	every time.Duration

	mu    sync.Mutex // guards w and drawn
	drawn bool       // the last line printed is a progress bar
}

func newProgress(w io.Writer) *progress {
	p := &progress{w: w, every: 10 * time.Second}
	if isTerminal(w) {
		p.bar = true
		p.every = time.Second / 4
	}
	return p
}

// progress overwrites the progress line, if stderr is a terminal.
func (a *app) progress(text string) {
	if isTerminal(a.stderr) {
		fmt.Fprint(a.stderr, clearLine, noWrap, cli.Escape(text), wrap)
	}
}

const (
	clearLine = "\r\x1b[K"
	columns   = 79 // the width into which a progress bar and its numbers are fitted
	// With auto-wrap off, a narrow terminal truncates the line. A wrapped line could not be cleared.
	noWrap = "\x1b[?7l"
	wrap   = "\x1b[?7h"
)

// println prints a line, erasing the bar first.
func (p *progress) println(text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.drawn {
		io.WriteString(p.w, clearLine)
		p.drawn = false
	}
	fmt.Fprintln(p.w, cli.Escape(text))
}

// follow displays the progress reported by now until done is called.
func (p *progress) follow(now func() transfer.Progress) (done func()) {
	ctx, stop := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		var meter rateMeter
		meter.at(time.Now(), now())
		for poll.Sleep(ctx, p.every) {
			if n := now(); n.Total > 0 || n.Done > 0 {
				p.draw(n, meter.at(time.Now(), n))
			}
		}
	})
	return func() {
		stop()
		wg.Wait()
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.drawn {
			io.WriteString(p.w, clearLine)
		}
	}
}

// draw displays the progress. A total of 0 means unknown, and omits the bar.
func (p *progress) draw(n transfer.Progress, rate float64) {
	part := min(float64(n.Done)/float64(max(n.Total, 1)), 1)
	line := fmt.Sprintf("%3.0f %%  %d of %d keys", 100*part, n.Done, n.Total)
	if n.Total == 0 {
		line = fmt.Sprintf("%d keys", n.Done)
	}
	if rate > 0 {
		line += fmt.Sprintf("  %.0f/s", rate)
	}
	if left := float64(n.Total - n.Done); left > rate && rate > 0 { // more than a second is left
		line += fmt.Sprintf("  %v left", time.Duration(left/rate*float64(time.Second)).Round(time.Second))
	}
	if !p.bar {
		p.println(n.Phase + " " + strings.TrimLeft(line, " "))
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	phase := fmt.Sprintf("%-9s ", n.Phase)
	bar := ""
	if n.Total > 0 {
		width := min(max(columns-len(phase+"[] "+line), 0), 24)
		full := int(part * float64(width))
		bar = "[" + strings.Repeat("=", full) + strings.Repeat(" ", width-full) + "] "
	}
	fmt.Fprint(p.w, clearLine, noWrap, phase, bar, line, wrap)
	p.drawn = true
}

// rateMeter measures throughput over a sliding window.
type rateMeter struct {
	phase string
	seen  []reading
}

type reading struct {
	at   time.Time
	done int64
}

// rateWindow is the window of a rateMeter.
const rateWindow = 10 * time.Second

// at records the progress at the time now, and returns the rate of the current phase in keys per second.
func (p *rateMeter) at(now time.Time, n transfer.Progress) float64 {
	if n.Phase != p.phase {
		p.phase = n.Phase
		p.seen = nil
	}
	p.seen = append(p.seen, reading{at: now, done: n.Done})
	for len(p.seen) > 2 && now.Sub(p.seen[0].at) > rateWindow {
		p.seen = p.seen[1:]
	}
	first := p.seen[0]
	if now.Equal(first.at) {
		return 0
	}
	return float64(n.Done-first.done) / now.Sub(first.at).Seconds()
}
