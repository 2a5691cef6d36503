package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"phonond/client"
)

// optionalWait is how long an inquiry waits for a node that it can do without.
const optionalWait = client.DefaultDialTimeout

// inquiry says which nodes to ask about an upgrade, and when to stop waiting for them.
type inquiry struct {
	announced []string // addresses to ask besides those of --addr
	// identify fills in a report's status. It is slow while any node of the cluster hangs.
	identify func(context.Context, *upgradeReport) error
	// suffice reports whether the caller can act on some reports, of which there is at least one.
	suffice func([]*upgradeReport) bool
}

// answer is how far the inquiry at one address has come.
type answer struct {
	addr   string
	report upgradeReport // a copy, because the original is still being filled in
	final  bool          // otherwise the report has at most its levels
	err    error
}

// addressErrors holds an error for each address that gave no report.
type addressErrors map[string]error

// sorted returns the errors in the order of their addresses.
func (e addressErrors) sorted() []error {
	return mapSlice(slices.Sorted(maps.Keys(e)), func(addr string) error { return e[addr] })
}

// askNodes asks all addresses concurrently, and returns the reports in the order of their arrival. It leaves a quarter
// of the remaining time, so that the caller can still act on them. The caller must close their clients.
func (a *app) askNodes(ctx context.Context, q inquiry) ([]*upgradeReport, addressErrors, error) {
	cfg, err := a.config()
	if err != nil {
		return nil, nil, err
	}
	deadline, _ := ctx.Deadline()
	ctx, cancel := context.WithTimeout(ctx, time.Until(deadline)/4*3)
	defer cancel()

	addrs := slices.Concat(cfg.Addrs, q.announced)
	answers := make(chan answer, 2*len(addrs)) // no sender blocks, even if it has been abandoned
	pending := map[string]*upgradeReport{}
	failures := addressErrors{}
	for i, addr := range addrs {
		if pending[addr] != nil {
			continue
		}
		one := cfg
		one.Addrs = []string{addr}
		r := upgradeReport{preference: max(len(cfg.Addrs)-i, 0)}
		if r.client, err = client.New(one); err != nil {
			failures[addr] = err
			continue
		}
		pending[addr] = &r
		go q.ask(ctx, addr, r, answers)
	}

	reports := q.collect(answers, time.After(optionalWait), pending, failures)
	for _, r := range pending {
		r.client.Close() // interrupts a command, unlike cancel
	}
	return reports, failures, nil
}

// collect turns answers into reports or failures, and removes their addresses from pending. Once waiting has fired, it
// returns as soon as it can do without the nodes that are left.
func (q inquiry) collect(
	answers <-chan answer, waiting <-chan time.Time, pending map[string]*upgradeReport, failures addressErrors,
) []*upgradeReport {
	var reports []*upgradeReport
	for len(pending) > 0 && (waiting != nil || !q.isComplete(reports, pending)) {
		select {
		case <-waiting:
			waiting = nil
		case got := <-answers:
			delete(pending, got.addr)
			switch {
			case !got.final:
				pending[got.addr] = &got.report
			case got.err != nil:
				got.report.client.Close()
				failures[got.addr] = got.err
			default:
				reports = append(reports, &got.report)
			}
		}
	}
	return reports
}

// isComplete reports whether the reports suffice, and no pending node has shown that it knows better.
func (q inquiry) isComplete(reports []*upgradeReport, pending map[string]*upgradeReport) bool {
	if len(reports) == 0 {
		return false
	}
	best := slices.MaxFunc(reports, compareKnowledge)
	for _, r := range pending {
		if compareKnowledge(r, best) > 0 {
			return false
		}
	}
	return q.suffice(reports)
}

// ask fills in r, and sends at most two answers, of which the last is final.
func (q inquiry) ask(ctx context.Context, addr string, r upgradeReport, answers chan<- answer) {
	// Both queries wait for the nodes that hang, so they run at once.
	identified, done := r, make(chan error, 1)
	go func() { done <- q.identify(ctx, &identified) }()
	err := r.readLevels(ctx)
	if err == nil {
		answers <- answer{addr: addr, report: r}
		err = <-done
		r.status = identified.status
	}
	if dial, ok := errors.AsType[*client.DialError](err); ok {
		err = fmt.Errorf("%s: %w", addr, dial.Attempts[0].Err)
	}
	answers <- answer{addr: addr, report: r, final: true, err: err}
}
