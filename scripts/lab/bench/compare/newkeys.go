//go:build linux

package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// newKeys names the workload in which one worker adds every event to its cache under a new key.
const newKeys = "keys"

// keyWorkers runs the workers in ../newkeys with the clients of one version.
type keyWorkers struct {
	release                 string // "" for this checkout
	source, program, script string
}

// rates are a worker's events per second: into its cache, and until all events were stored. On new keys, the first
// ends when the cache is full.
type rates struct {
	burst, sustained float64
	records          float64 // how many it has stored for 1,000 events
}

// compareNewKeys prints the rates of the clients, and with -release also of that release's, all on the same cluster.
// The worker acquires references in the background, and executes records in batches of 100, which it only counts.
func (s *servers) compareNewKeys(ctx context.Context, o options) error {
	versions, leader, err := s.prepareKeyWorkers(ctx, o)
	if err != nil {
		return err
	}
	far, err := listenFar(leader.Addr())
	if err != nil {
		return err
	}
	defer far.Close()

	fmt.Println("| events/s on new keys | round trip | into the cache | until stored |\n|---|--:|--:|--:|")
	for _, client := range []string{rig.Go, rig.Python} {
		for _, link := range []struct {
			addr string
			rtt  time.Duration
		}{{leader.Addr(), 0}, {far.Addr().String(), roundTrip}} {
			var bursts, sustained [2][]float64
			for range o.rounds {
				for i, v := range versions {
					r, err := v.measure(ctx, client, link.addr, o.each)
					if err != nil {
						return err
					}
					bursts[i], sustained[i] = append(bursts[i], r.burst), append(sustained[i], r.sustained)
				}
			}
			for i, v := range versions {
				fmt.Printf("| %s | %v | %.0f | %.0f |\n", clientLabel(client, v.release), link.rtt, middle(bursts[i]), middle(sustained[i]))
			}
		}
	}
	fmt.Println()
	return nil
}

func (s *servers) prepareKeyWorkers(ctx context.Context, o options) ([]keyWorkers, *proctest.Node, error) {
	dir, err := os.MkdirTemp(s.dir, newKeys)
	if err != nil {
		return nil, nil, err
	}
	versions, err := buildKeyWorkers(ctx, dir, o.release)
	if err != nil {
		return nil, nil, err
	}
	leader, err := s.clusters[0].currentLeader(ctx)
	if err != nil {
		return nil, nil, err
	}
	starting, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	return versions, leader, leader.AwaitLatestFeatures(starting)
}

// zipf names the workload in which one worker's cache gets events on 100,000 keys, with a Zipf distribution.
const zipf = "zipf"

// zipfTime is about the least duration of a round, which has to include several checkpoints.
const zipfTime = 10 * time.Second

// compareZipf prints the rates of the clients, and with -release also of that release's, all on the same cluster.
func (s *servers) compareZipf(ctx context.Context, o options) error {
	versions, leader, err := s.prepareKeyWorkers(ctx, o)
	if err != nil {
		return err
	}
	fmt.Println("| Zipf on 100,000 keys | cache | events/s into the cache | until stored | records per 1,000 events | of the release's events/s |")
	fmt.Println("|---|---|--:|--:|--:|--:|")
	defer fmt.Println()
	for _, client := range []string{rig.Go, rig.Python} {
		for _, cache := range []struct{ name, flag string }{
			{"default", "-foreground"}, {"background references", "-size=10000"}, {"likewise, for all keys", "-size=200000"},
		} {
			// More events merge more, so all rounds get as many as a trial run takes in.
			d := max(o.each, zipfTime)
			trial, err := versions[0].measure(ctx, client, leader.Addr(), d, "-zipf", zipfKeys, cache.flag)
			if err != nil {
				return err
			}
			events := fmt.Sprintf("-events=%.0f", trial.burst*d.Seconds())
			var taken, sustained, records [2][]float64
			for round := range o.rounds {
				for turn := range versions {
					i := (round + turn) % len(versions) // they take turns at going first
					r, err := versions[i].measure(ctx, client, leader.Addr(), d, "-zipf", zipfKeys, cache.flag, events)
					if err != nil {
						return err
					}
					taken[i], sustained[i] = append(taken[i], r.burst), append(sustained[i], r.sustained)
					records[i] = append(records[i], r.records)
				}
			}
			var ratios [2]string
			if len(versions) > 1 {
				ratios[0] = ratioByRound(taken[0], taken[1])
			}
			for i, v := range versions {
				fmt.Printf("| %s | %s | %.0f | %.0f | %.2f | %s |\n", clientLabel(client, v.release), cache.name,
					middle(taken[i]), middle(sustained[i]), middle(records[i]), ratios[i])
			}
		}
	}
	return nil
}

// ratioByRound returns the median and the range of the rounds' ratios. Unlike a ratio of medians, it compares only
// neighbouring runs, so a machine whose speed drifts affects both alike.
func ratioByRound(ours, theirs []float64) string {
	ratios := make([]float64, len(ours))
	for i := range ours {
		ratios[i] = ours[i] / theirs[i]
	}
	return fmt.Sprintf("%.2f (%.2f to %.2f)", middle(ratios), slices.Min(ratios), slices.Max(ratios))
}

func middle(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// buildKeyWorkers returns the workers of this checkout, and those of the release unless it is "".
func buildKeyWorkers(ctx context.Context, dir, release string) (all []keyWorkers, _ error) {
	var workers string // their source, always from this checkout
	for i, version := range slices.Compact([]string{"", release}) {
		dir := filepath.Join(dir, fmt.Sprint(i))
		v, err := rig.OpenVersion(ctx, version, dir)
		if err != nil {
			return all, err
		}
		if version == "" {
			workers = filepath.Join(v.Source(), "scripts/lab/bench/newkeys")
		}
		all = append(all, keyWorkers{version, v.Source(), filepath.Join(dir, "worker"), filepath.Join(workers, "worker.py")})
		cmd := exec.CommandContext(ctx, "go", "build", "-buildvcs=false", "-o", all[i].program,
			filepath.Join(workers, "main.go"))
		cmd.Dir, cmd.Env = v.Source(), append(os.Environ(), "GOWORK=off")
		if err := proctest.Run(cmd); err != nil {
			return all, err
		}
	}
	return all, nil
}

func (k keyWorkers) measure(ctx context.Context, client, addr string, d time.Duration, flags ...string) (r rates, _ error) {
	cmd := exec.CommandContext(ctx, k.program)
	if client == rig.Python {
		cmd = exec.CommandContext(ctx, "/usr/bin/python3", k.script)
		cmd.Env = append(os.Environ(), "PYTHONPATH="+filepath.Join(k.source, "client/python"))
	}
	cmd.Args = append(cmd.Args, "-addr", addr, "-collection", fmt.Sprint(time.Now().UnixNano()), "-seconds", fmt.Sprint(d.Seconds()))
	cmd.Args, cmd.Stderr = append(cmd.Args, flags...), os.Stderr
	out, err := cmd.Output()
	if err == nil {
		_, err = fmt.Sscan(string(out), &r.burst, &r.sustained, &r.records)
	}
	if err != nil {
		return r, fmt.Errorf("%s: %w", cmd, err)
	}
	return r, nil
}

// listenFar returns a listener whose connections reach the target with a round-trip time of roundTrip.
func listenFar(target string) (net.Listener, error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	go serve(ln, func(in net.Conn) {
		out, err := net.Dial("tcp", target)
		if err != nil {
			return
		}
		defer out.Close()
		time.Sleep(roundTrip) // the TCP handshake
		go func() {
			_ = delayLine(out, in, roundTrip/2)
			out.Close()
		}()
		_ = delayLine(in, out, roundTrip/2)
	})
	return ln, nil
}
