//go:build unix

package kubernetes

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"phonond/scripts/harness/kubemanifest"
	"phonond/scripts/harness/proctest"
)

// pod is a pod with its disk, as the kubelet runs it: it asks the probes, and gives the node time to stop.
type pod struct {
	name       string
	dir        string            // the disk
	addrs      map[string]string // by the names of the ports
	process    *proctest.Process // nil while the pod has no container
	ready      atomic.Bool
	stuck      atomic.Bool        // the liveness probe has failed too often
	stopProbes context.CancelFunc // ends the probes
	probing    sync.WaitGroup     // the probes

	revision    int        // of the template from which it was created, 0 if it does not exist
	terminating chan error // not nil from its deletion until the controller has got the outcome
	pending     bool       // no machine can run it
}

// available reports whether Kubernetes counts on the pod.
func (p *pod) available() bool { return p.ready.Load() && p.terminating == nil }

// newPod prepares a pod, whose addresses stay the same: they stand for its names.
func newPod(name, dir string, c *kubemanifest.Container) (*pod, error) {
	p := &pod{name: name, dir: filepath.Join(dir, name), addrs: map[string]string{}}
	for _, port := range c.Ports {
		addr, err := proctest.FreeAddr()
		if err != nil {
			return nil, err
		}
		p.addrs[port.Name] = addr
	}
	return p, os.MkdirAll(p.dir, 0o700)
}

func (p *pod) logFile() string { return p.dir + ".log" }

// start starts the container with the arguments of the manifest, in which in replaces what is different on this machine.
func (p *pod) start(program string, c *kubemanifest.Container, in *strings.Replacer, service *service) error {
	log, err := os.OpenFile(p.logFile(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close() // the process has its own descriptor
	limit, err := c.MemoryLimit()
	if err != nil {
		return err
	}
	args := strings.Split(in.Replace(strings.Join(c.Args, "\n")), "\n")
	cmd := exec.Command(program, args...)
	cmd.Stderr, cmd.Env = log, []string{goMemLimit(limit)}
	if p.process, err = proctest.StartProcess(cmd); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	p.stopProbes = cancel
	p.stuck.Store(false)
	p.probing.Go(func() { p.runProbe(ctx, c.Liveness, func(ok bool) { p.stuck.Store(!ok) }) })
	p.probing.Go(func() {
		p.runProbe(ctx, c.Readiness, func(ok bool) {
			p.ready.Store(ok)
			service.setAfterDelay(p, ok)
		})
	})
	return nil
}

// runProbe asks a probe until ctx ends, and tells judge when the answer has changed often enough to count.
func (p *pod) runProbe(ctx context.Context, probe kubemanifest.Probe, onChange func(ok bool)) {
	client := http.Client{
		Timeout:   time.Duration(probe.Timeout) * time.Second,
		Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}, // as the kubelet does
	}
	url := strings.ToLower(probe.HTTPGet.Scheme) + "://" + p.addrs[probe.HTTPGet.Port] + probe.HTTPGet.Path
	passed, failed := 0, 0
	for wait := probe.Delay; proctest.Sleep(ctx, time.Duration(wait)*time.Second); wait = probe.Period {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
		if err != nil {
			return // the port has no address
		}
		reply, err := client.Do(request)
		if err == nil {
			reply.Body.Close()
		}
		if ctx.Err() != nil {
			return
		}
		if err == nil && reply.StatusCode < http.StatusBadRequest {
			passed, failed = passed+1, 0
		} else {
			passed, failed = 0, failed+1
		}
		if passed == probe.Successes || failed == probe.Failures {
			onChange(failed == 0)
		}
	}
}

// containerError returns an error if Kubernetes would restart the container.
func (p *pod) containerError() error {
	select {
	case <-p.process.Done():
		return fmt.Errorf("the container of %s ended with code %d", p.name, p.process.Code())
	default:
	}
	if p.stuck.Load() {
		return fmt.Errorf("the liveness probe of %s fails: Kubernetes would restart the container", p.name)
	}
	return nil
}

// retire ends the probes, and tells the service that the pod is not ready any more.
func (p *pod) retire(service *service) {
	p.stopProbes()
	p.probing.Wait()
	p.ready.Store(false)
	service.setAfterDelay(p, false)
}

// stop ends the container as the manifest says. It fails if the node takes longer than it may.
func (p *pod) stop(spec kubemanifest.Pod) error {
	killed := time.After(time.Duration(spec.Grace) * time.Second)
	time.Sleep(time.Duration(spec.Containers[0].Lifecycle.PreStop.Sleep.Seconds) * time.Second)
	if err := p.process.Terminate(); err != nil {
		return fmt.Errorf("terminate %s: %w", p.name, err)
	}
	select {
	case <-p.process.Done():
		return nil
	case <-killed:
		return fmt.Errorf("%s did not end within the %d s of its grace period: Kubernetes would have killed it", p.name, spec.Grace)
	}
}

// kill ends what still runs.
func (p *pod) kill() {
	if p.process != nil {
		p.stopProbes()
		p.probing.Wait()
		p.process.Kill()
	}
}

// tail returns the end of the log.
func (p *pod) tail() string {
	const size = 8 << 10
	b, _ := os.ReadFile(p.logFile())
	return fmt.Sprintf("--- log of %s\n%s\n", p.name, b[max(0, len(b)-size):])
}
