//go:build unix

package kubernetes

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"phonond/scripts/harness/container"
	"phonond/scripts/harness/kubemanifest"
	"phonond/scripts/harness/proctest"
)

// Rollout runs the manifest in the real image, under a model of Kubernetes: it creates the pods, updates
// them with update.sh, deletes them, and scales up and down, while clients write through the Service. It fails
// if a write fails or is lost, if a pod does not become ready, or if an update takes down a second node.
func Rollout(ctx context.Context, args []string) error {
	fs := flag.NewFlagSet("rollout", flag.ContinueOnError)
	short := fs.Bool("short", false, "only create the pods, and update them while one is down and each loses its disk")
	data := fs.Int("data", 250, "`MiB` of initial data, which each node with an empty disk must copy")
	archive := fs.String("archive", "", container.ArchiveUsage)
	from := fs.String("from", "", "start with the Dockerfile and the manifest of this `RELEASE` or commit, and upgrade them first")
	if err := fs.Parse(args); err != nil {
		return err
	}
	logging.Disable() // go-redis logs every sentinel that it discovers
	dir, err := os.MkdirTemp("", "phonond-rollout-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	source := "."
	if *from != "" {
		source = filepath.Join(dir, "source")
		if err := proctest.Export(ctx, *from, source); err != nil {
			return err
		}
	}
	s := &statefulSet{dir: dir, archive: *archive, revision: 1, service: new(service), kubectl: kubectl{dir: dir}}
	s.ctx, s.fail = context.WithCancelCause(ctx)
	defer s.close()
	if err := s.create(source); err != nil {
		return err
	}
	s.timeout = proctest.Timeout + time.Duration(*data)*time.Second // catching up on an empty disk is slow on a busy machine
	if err := s.runSteps(*short, *data); err != nil {
		for _, p := range s.pods {
			err = fmt.Errorf("%w\n%s", err, p.tail())
		}
		return err
	}
	return nil
}

// options returns the clients' options, which are the defaults of go-redis.
func (s *statefulSet) options() *redis.Options {
	return &redis.Options{
		Addr:     s.Metadata.Name + ":6379",
		Password: s.password,
		Dialer:   s.dialer(kubemanifest.Namespace),
	}
}

// step is one operation on the StatefulSet.
type step struct {
	what string
	do   func() error
}

// runSteps runs the steps in order, under load.
func (s *statefulSet) runSteps(short bool, mib int) error {
	began := time.Now()
	if err := s.run(s.allReady); err != nil {
		return err
	}
	fmt.Printf("%d new pods are ready after %v\n", len(s.pods), time.Since(began).Round(time.Second))
	if err := s.fill(mib); err != nil {
		return err
	}
	l := startLoad(s.options(), s.fail)
	var steps []step
	if s.manifest != kubemanifest.Dir {
		steps = append(steps, step{
			what: "the upgrade to this Dockerfile and manifest",
			do: func() error {
				if err := s.apply("."); err != nil {
					return err
				}
				return s.update(nil)
			},
		})
	}
	steps = append(steps, step{
		what: "checking the image, backups and Sentinel",
		do: func() error {
			return errors.Join(
				s.checkDocumentedCommands(),
				s.checkNightlyBackup(),
				s.checkPipedBackup(),
				s.checkCABundle(),
				s.checkSentinel(),
			)
		},
	}, step{
		what: "an update while a pod is down, each pod with an empty disk",
		do: func() error {
			s.loseDisks = true
			defer func() { s.loseDisks = false }()
			return s.updateDuringOutage()
		},
	})
	if !short {
		steps = append(steps,
			step{what: "an update", do: func() error { return s.update(nil) }},
			step{what: "the deletion of a pod", do: func() error { return s.restart(s.pods[0]) }},
			step{what: "scaling up to five nodes", do: func() error { return s.scaleUp(5) }},
			step{what: "checking Sentinel", do: s.checkSentinel},
			step{what: "scaling down to three nodes", do: func() error { return s.scaleDown(3) }})
	}
	for _, step := range steps {
		began := time.Now()
		if err := step.do(); err != nil {
			return fmt.Errorf("%s: %w", step.what, err)
		}
		longest, again := l.report()
		fmt.Printf("%s took %v, the longest write %v; %d replies were lost so far\n",
			step.what, time.Since(began).Round(time.Second), longest.Round(time.Millisecond), again)
	}
	written, err := l.end()
	if err := errors.Join(err, s.failure()); err != nil {
		return err
	}
	fmt.Printf("%d writes, none failed or was lost\n", written)
	if short {
		return nil
	}
	began = time.Now()
	if err := s.restart(s.pods...); err != nil {
		return fmt.Errorf("restart all pods together: %w", err)
	}
	fmt.Printf("all pods were deleted together, and are ready after %v\n", time.Since(began).Round(time.Second))
	return nil
}

// fill stores mib MiB, so that a node with an empty disk takes a while to catch up. It first waits for the
// Service, as applications do that start together with the nodes.
func (s *statefulSet) fill(mib int) error {
	c := redis.NewClient(s.options())
	defer c.Close()
	if err := proctest.Within(s.ctx, proctest.Timeout, func() error {
		_, err := s.service.pick()
		return err
	}); err != nil {
		return err
	}
	value := strings.Repeat("v", 64<<10)
	for i := range mib {
		if _, err := c.Pipelined(s.ctx, func(p redis.Pipeliner) error {
			for j := range 16 {
				p.Set(s.ctx, fmt.Sprintf("key-%d-%d", i, j), value, 0)
			}
			return nil
		}); err != nil {
			return err
		}
	}
	return nil
}
