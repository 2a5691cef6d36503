//go:build linux

package main

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/exactlyonce"
)

// newKeys names the workload in which one worker adds every event to its cache under a new key.
const newKeys = "keys"

// keyWorkers runs the workers in ../newkeys with the clients of one version.
type keyWorkers struct {
	source, program, script string
}

// rates are a worker's events per second: until its cache was full, and until all events were stored.
type rates struct{ burst, sustained float64 }

// compareNewKeys prints the rates of the clients and of a release's clients, all on the same cluster.
func (s *servers) compareNewKeys(ctx context.Context, o options) error {
	release := cmp.Or(o.release, "0.3.0")
	versions, err := buildKeyWorkers(ctx, filepath.Join(s.dir, newKeys), release)
	if err != nil {
		return err
	}
	leader, err := s.clusters[0].currentLeader(ctx)
	if err != nil {
		return err
	}
	starting, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if err := leader.AwaitLatestFeatures(starting); err != nil {
		return err
	}
	far, err := listenFar(leader.Addr())
	if err != nil {
		return err
	}
	defer far.Close()

	fmt.Printf("| events/s on new keys | round trip | into the cache | %[1]s | ratio | until stored | %[1]s | ratio |\n", release)
	fmt.Println("|---|--:|--:|--:|--:|--:|--:|--:|")
	for _, client := range []string{exactlyonce.Go, exactlyonce.Python} {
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
			fmt.Printf("| %s | %v |", client, link.rtt)
			for _, pair := range [][2][]float64{bursts, sustained} {
				present, released := middle(pair[0]), middle(pair[1])
				fmt.Printf(" %.0f | %.0f | %.1f |", present, released, present/released)
			}
			fmt.Println()
		}
	}
	fmt.Println()
	return nil
}

func middle(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// buildKeyWorkers returns the workers of this checkout and of the release.
func buildKeyWorkers(ctx context.Context, dir, release string) (all [2]keyWorkers, _ error) {
	for i, each := range []struct{ version, options string }{{"", "options.go"}, {release, "released.go"}} {
		dir := filepath.Join(dir, fmt.Sprint(i))
		v, err := exactlyonce.OpenVersion(ctx, each.version, dir)
		if err != nil {
			return all, err
		}
		workers := filepath.Join(cmp.Or(all[0].source, v.Source()), "scripts/lab/bench/newkeys")
		all[i] = keyWorkers{v.Source(), filepath.Join(dir, "worker"), filepath.Join(workers, "worker.py")}
		cmd := exec.CommandContext(ctx, "go", "build", "-buildvcs=false", "-o", all[i].program, filepath.Join(workers, "main.go"), filepath.Join(workers, each.options))
		cmd.Dir, cmd.Env = v.Source(), append(os.Environ(), "GOWORK=off")
		if err := proctest.Run(cmd); err != nil {
			return all, err
		}
	}
	return all, nil
}

func (k keyWorkers) measure(ctx context.Context, client, addr string, d time.Duration) (r rates, _ error) {
	cmd := exec.CommandContext(ctx, k.program)
	if client == exactlyonce.Python {
		cmd = exec.CommandContext(ctx, "/usr/bin/python3", k.script)
		cmd.Env = append(os.Environ(), "PYTHONPATH="+filepath.Join(k.source, "client/python"))
	}
	cmd.Args = append(cmd.Args, "-addr", addr, "-collection", fmt.Sprint(time.Now().UnixNano()), "-seconds", fmt.Sprint(d.Seconds()))
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err == nil {
		_, err = fmt.Sscan(string(out), &r.burst, &r.sustained)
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
