//go:build unix

package kubernetes

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"phonond/scripts/harness/proctest"
)

// reconcile models one pass of the StatefulSet controller under podManagementPolicy Parallel: it creates all
// missing pods together. With RollingUpdate it deletes the highest outdated pod once the pods above it are
// updated and ready, regardless of the pods below and of the disruption budget. With OnDelete it deletes none.
func (s *statefulSet) reconcile() error {
	for _, p := range s.pods {
		if err := s.recreate(p); err != nil {
			return err
		}
	}
	if s.Spec.UpdateStrategy.Type == "OnDelete" {
		return nil
	}
	for _, p := range slices.Backward(s.pods) {
		if p.revision != s.revision && p.terminating == nil {
			return s.deleteForUpdate(p)
		}
		if !p.available() {
			break
		}
	}
	return nil
}

// recreate creates a pod from the current template, if it does not exist or has finished terminating.
func (s *statefulSet) recreate(p *pod) error {
	if p.terminating != nil {
		select {
		case err := <-p.terminating:
			p.terminating = nil
			p.process = nil
			p.revision = 0
			if err != nil {
				return err
			}
		default:
			return nil
		}
		if s.loseDisks {
			if err := os.RemoveAll(p.dir); err != nil {
				return err
			}
		}
	}
	if p.revision == 0 {
		p.revision = s.revision
	}
	if p.process != nil || p.pending {
		return nil
	}
	return s.start(p)
}

// delete starts the graceful termination of a pod.
func (s *statefulSet) delete(p *pod) {
	done := make(chan error, 1)
	p.terminating = done
	if p.process == nil {
		done <- nil
		return
	}
	p.retire(s.service)
	go func() { done <- p.stop(s.Spec.Template.Spec) }()
}

// deleteForUpdate deletes a pod, and returns an error if that takes down a second node.
func (s *statefulSet) deleteForUpdate(p *pod) error {
	for _, other := range s.pods {
		if other != p && p.process != nil && (other.process == nil || !other.available()) {
			return fmt.Errorf("the update deletes %s while %s is down", p.name, other.name)
		}
	}
	s.delete(p)
	return nil
}

// count returns how many pods satisfy a condition.
func (s *statefulSet) count(is func(*pod) bool) (n int) {
	for _, p := range s.pods {
		if is(p) {
			n++
		}
	}
	return n
}

func (s *statefulSet) updated(p *pod) bool { return p.revision == s.revision && p.terminating == nil }

// run runs the controller, and serves kubectl calls, until condition returns nil.
func (s *statefulSet) run(condition func() error) error {
	var containerError error
	err := proctest.Within(s.ctx, s.timeout, func() error {
		containerError = errors.Join(s.reconcile(), s.kubectl.serve(s), s.containerError())
		if containerError != nil {
			return nil
		}
		return condition()
	})
	return errors.Join(containerError, err, s.failure())
}

// allReady returns an error if a pod is not ready.
func (s *statefulSet) allReady() error {
	if n := s.count((*pod).available); n < len(s.pods) {
		return fmt.Errorf("%d of %d pods are ready", n, len(s.pods))
	}
	return nil
}

// update changes the pod template and runs the update script, as the manual describes. meanwhile, if not nil,
// is called once the script has started.
func (s *statefulSet) update(meanwhile func() error) error {
	s.revision++
	script, err := s.kubectl.startScript()
	if err != nil {
		return err
	}
	defer script.Kill()
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		if code := script.Code(); code != 0 {
			s.fail(fmt.Errorf("the update script exited with code %d", code))
		}
	}()
	if meanwhile != nil {
		if err := meanwhile(); err != nil {
			return err
		}
	}
	for i := range s.pods { // wait pod by pod, so that each gets the full timeout
		if err := s.run(func() error {
			if s.count(s.updated) > i {
				return nil
			}
			return errors.New("the update makes no progress")
		}); err != nil {
			return err
		}
	}
	if err := s.run(func() error {
		select {
		case <-exited:
			return nil
		default:
			return errors.New("the update script has not exited")
		}
	}); err != nil {
		return err
	}
	return s.allReady()
}

// updateDuringOutage starts an update just after the first pod's machine has failed, while Kubernetes still
// considers the pod ready. The pod stays down until the script has tried all pods, both before and after
// Kubernetes notices the failure.
func (s *statefulSet) updateDuringOutage() error {
	down := s.pods[0]
	// Remove the dead pod from the Service, or clients could exhaust their retries on it even without an update.
	s.service.setReady(down, false)
	down.kill()
	down.process = nil
	down.pending = true
	twoRounds := func() error {
		want := s.kubectl.rounds + 2
		return s.run(func() error {
			if s.kubectl.rounds >= want {
				return nil
			}
			return errors.New("the update script does not list the pods")
		})
	}
	return s.update(func() error {
		if err := twoRounds(); err != nil {
			return err
		}
		down.retire(s.service)
		err := twoRounds()
		down.pending = false
		return err
	})
}

// restart deletes pods at the same time, and waits until they are ready again.
func (s *statefulSet) restart(pods ...*pod) error {
	for _, p := range pods {
		s.delete(p)
	}
	return s.run(s.allReady)
}
