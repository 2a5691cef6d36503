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

// pod models a pod and its volume as the kubelet runs it, with probes and a termination grace period.
type pod struct {
	name       string
	dir        string            // directory that stands for the persistent volume
	addrs      map[string]string // listen addresses by port name
	process    *proctest.Process // nil while the pod has no container
	ready      atomic.Bool
	stuck      atomic.Bool        // the liveness probe has failed too often
	stopProbes context.CancelFunc // stops the probes
	probing    sync.WaitGroup     // the probes' goroutines

	revision    int        // revision of the template that the pod runs; 0 if the pod does not exist
	terminating chan error // receives the result of a deletion; nil unless the pod is terminating
	pending     bool       // the pod cannot be scheduled
}

// available reports whether the pod is ready and not terminating.
func (p *pod) available() bool { return p.ready.Load() && p.terminating == nil }

// newPod prepares a pod. Its addresses are fixed, since they stand for its DNS names.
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

// start starts the container with the manifest's arguments, adapted to this machine by the replacer in.
func (p *pod) start(program string, c *kubemanifest.Container, in *strings.Replacer, service *service) error {
	log, err := os.OpenFile(p.logFile(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close() // the child process has its own copy of the descriptor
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

// runProbe runs a probe periodically until ctx is done, and calls onChange whenever the success or failure
// threshold is reached.
func (p *pod) runProbe(ctx context.Context, probe kubemanifest.Probe, onChange func(ok bool)) {
	client := http.Client{
		Timeout:   time.Duration(probe.Timeout) * time.Second,
		Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}, // like the kubelet, do not verify certificates or reuse connections
	}
	url := strings.ToLower(probe.HTTPGet.Scheme) + "://" + p.addrs[probe.HTTPGet.Port] + probe.HTTPGet.Path
	passed, failed := 0, 0
	for wait := probe.Delay; proctest.Sleep(ctx, time.Duration(wait)*time.Second); wait = probe.Period {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
		if err != nil {
			return // the URL is invalid: the probe names a port without an address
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
		return fmt.Errorf("the container of %s exited with code %d", p.name, p.process.Code())
	default:
	}
	if p.stuck.Load() {
		return fmt.Errorf("the liveness probe of %s fails: Kubernetes would restart the container", p.name)
	}
	return nil
}

// retire stops the probes, and removes the pod from the Service after the propagation delay.
func (p *pod) retire(service *service) {
	p.stopProbes()
	p.probing.Wait()
	p.ready.Store(false)
	service.setAfterDelay(p, false)
}

// stop terminates the container as the manifest specifies, and fails if the node exceeds the grace period.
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
		return fmt.Errorf("%s did not exit within its grace period of %d s: Kubernetes would have killed it", p.name, spec.Grace)
	}
}

// kill kills the container if it is running.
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
