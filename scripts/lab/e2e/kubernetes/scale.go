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

// scaleUp adds nodes as the manual says: they get certificates, stand in the list of regions, and are started. The list is in the
// template of all pods, so the old ones are updated.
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
		names = append(names, fmt.Sprintf("%s/%s=%s", region, p.name, s.Metadata.Name))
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

// scaleDown has the last nodes leave, one by one, and then deletes their pods and disks.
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

// leave has a node leave the cluster, and waits until it has ended itself. Kubernetes starts it again until the pod is deleted: then
// it has to end, too.
func (s *statefulSet) leave(c *redis.Client, p *pod) error {
	ctx, cancel := context.WithTimeout(s.ctx, proctest.Timeout)
	defer cancel()
	if err := c.Do(ctx, "PHONON.NODE", "LEAVE", p.name).Err(); err != nil {
		return fmt.Errorf("%s cannot leave: %w", p.name, err)
	}
	if err := s.awaitExit(ctx, p); err != nil {
		return err
	}
	if err := s.start(p); err != nil {
		return err
	}
	return s.awaitExit(ctx, p)
}

// awaitExit waits until a node has ended itself.
func (s *statefulSet) awaitExit(ctx context.Context, p *pod) error {
	select {
	case <-p.process.Done():
		p.retire(s.service)
		return nil
	case <-ctx.Done():
		return errors.Join(fmt.Errorf("%s does not leave: %w", p.name, ctx.Err()), s.failure())
	}
}
