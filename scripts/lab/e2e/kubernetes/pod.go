//go:build unix

package kubernetes

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"phonond/scripts/harness/container"
	"phonond/scripts/harness/kubemanifest"
	"phonond/scripts/harness/netns"
	"phonond/scripts/harness/proctest"
)

// pod models a pod and its volume as the kubelet runs it, with probes and a termination grace period.
type pod struct {
	name       string
	dir        string // parent directory of its volumes
	ip         string
	container  container.Container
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

// newPod prepares a pod, with a network namespace and an address that it keeps.
func newPod(name, dir string, c *kubemanifest.Container, network *netns.Network) (p *pod, err error) {
	p = &pod{name: name, dir: filepath.Join(dir, name), addrs: map[string]string{}}
	if err := network.Add(name, "br0"); err != nil {
		return nil, err
	}
	p.ip, err = network.Move(name)
	if err != nil {
		return nil, err
	}
	for _, port := range c.Ports {
		p.addrs[port.Name] = fmt.Sprint(p.ip, ":", port.Number)
	}
	return p, nil
}

func (p *pod) logFile() string { return p.dir + ".log" }

// start starts the container with the manifest's arguments and environment.
func (p *pod) start(c *kubemanifest.Container, service *service) error {
	limit, err := c.MemoryLimit()
	if err != nil {
		return err
	}
	args, env := c.Expand(p.name)
	p.container.Env = append(env, goMemLimit(limit))
	p.process, err = p.container.Start(args, p.logFile())
	if err != nil {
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
