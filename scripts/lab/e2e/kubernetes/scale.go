//go:build unix

package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/redis/go-redis/v9"

	"phonond/scripts/harness/proctest"
)

// scaleUp adds nodes as the manual describes: it issues their certificates, adds them to the regions setting,
// and starts them. That setting is in the pod template, so the existing pods are updated too.
func (s *statefulSet) scaleUp(replicas int) error {
	region, err := s.Container().Setting("--region")
	if err != nil {
		return err
	}
	more, err := s.grow(replicas)
	if err != nil {
		return err
	}
	var names []string
	for _, p := range more {
		names = append(names, region+"/"+p.name)
	}
	if err := s.certify(names...); err != nil {
		return err
	}
	s.updateRegions()
	return s.update(nil)
}

// updateRegions writes the names of all pods into the setting "regions".
func (s *statefulSet) updateRegions() {
	args := s.Container().Args
	for i, a := range args {
		if setting, region, _ := strings.Cut(a, "="); setting == "--regions" {
			region, _, _ = strings.Cut(region, "=")
			var names []string
			for _, p := range s.pods {
				names = append(names, p.name+"."+s.Spec.ServiceName)
			}
			args[i] = setting + "=" + region + "=" + strings.Join(names, ",")
		}
	}
}

// scaleDown removes the highest nodes from the cluster one by one, and deletes their pods and volumes.
func (s *statefulSet) scaleDown(replicas int) error {
	c := redis.NewClient(s.options())
	defer c.Close()
	for len(s.pods) > replicas {
		last := s.pods[len(s.pods)-1]
		if err := s.leave(c, last); err != nil {
			return err
		}
		s.pods = s.pods[:len(s.pods)-1]
		if err := os.RemoveAll(last.dir); err != nil {
			return err
		}
	}
	s.updateRegions()
	return s.update(nil)
}

// leave removes a node from the cluster, and waits for it to exit. Kubernetes restarts it until the pod is
// deleted, so it must also exit after a restart.
func (s *statefulSet) leave(c *redis.Client, p *pod) error {
	ctx, cancel := context.WithTimeout(s.ctx, proctest.Timeout)
	defer cancel()
	if err := c.Do(ctx, "PHONON.NODE", "LEAVE", p.name).Err(); err != nil {
		return fmt.Errorf("remove %s from the cluster: %w", p.name, err)
	}
	if err := s.awaitExit(ctx, p); err != nil {
		return err
	}
	if err := s.start(p); err != nil {
		return err
	}
	return s.awaitExit(ctx, p)
}

// awaitExit waits for a removed node to exit.
func (s *statefulSet) awaitExit(ctx context.Context, p *pod) error {
	select {
	case <-p.process.Done():
		p.retire(s.service)
		return nil
	case <-ctx.Done():
		return errors.Join(fmt.Errorf("%s has not exited after leaving the cluster: %w", p.name, ctx.Err()), s.failure())
	}
}
