//go:build unix

package kubernetes

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"phonond/scripts/harness/container"
	"phonond/scripts/harness/kubemanifest"
	"phonond/scripts/harness/proctest"
)

// checkDocumentedCommands runs the "kubectl exec" commands in the text of the manual and the kustomization. It omits
// the manual's code blocks, which change the cluster.
func (s *statefulSet) checkDocumentedCommands() error {
	for _, file := range []string{"docs/operate/kubernetes.md", filepath.Join(kubemanifest.Dir, "kustomization.yaml")} {
		commands, err := container.Documented(file, "(?:`|# +)kubectl exec \\S+ -- ")
		if err != nil {
			return err
		}
		for _, args := range commands {
			if err := proctest.Run(s.pods[0].container.Command(s.ctx, args...)); err != nil {
				return fmt.Errorf("%s: %w", file, err)
			}
		}
	}
	return nil
}

// checkPipedBackup pipes a backup out of one pod and into another, which needs a writable temporary directory.
func (s *statefulSet) checkPipedBackup() error {
	var file, log bytes.Buffer
	backup := s.pods[0].container.Command(s.ctx, "phononctl", "backup", "-")
	backup.Stdout = &file
	backup.Stderr = &log
	if err := backup.Run(); err != nil {
		return fmt.Errorf("backup: %w\n%s", err, &log)
	}
	// The pods lack the memory to stage a second copy of all keys.
	restore := s.pods[1].container.Command(s.ctx, "phononctl", "restore", "--replace", "--dry-run", "--prefix", "key-0-",
		"--save", "/data/before.backup", "-")
	restore.Stdin = &file
	return proctest.Run(restore)
}

// checkNightlyBackup runs the pod of the CronJob, and checks that the cluster has recorded its backup.
func (s *statefulSet) checkNightlyBackup() error {
	job, err := kubemanifest.ReadBackup(s.manifest)
	if err != nil {
		return err
	}
	spec, volumes := job.Containers[0], &pod{dir: filepath.Join(s.dir, "backup")}
	c := container.Container{Image: s.image, Enter: s.pods[0].container.Enter}
	c.Mounts = []container.Mount{{Source: s.hostsFile(), Target: "/etc/hosts"}}
	for _, m := range spec.Mounts {
		dir, err := s.volume(volumes, m.Name)
		if err != nil {
			return err
		}
		c.Mounts = append(c.Mounts, container.Mount{Source: dir, Target: m.Path, ReadOnly: m.ReadOnly})
	}
	for name, text := range job.Config {
		if err := os.WriteFile(filepath.Join(volumes.dir, "config", name), []byte(text), 0o644); err != nil {
			return err
		}
	}
	var args []string
	args, c.Env = spec.Expand("backup")
	if err := proctest.Run(c.Command(s.ctx, append(spec.Command, args...)...)); err != nil {
		return fmt.Errorf("nightly backup: %w", err)
	}
	files, _ := filepath.Glob(filepath.Join(volumes.dir, "backups", "*.backup"))
	status, err := s.pods[1].container.Command(s.ctx, "phononctl", "status").Output()
	if err != nil || len(files) != 1 || !bytes.Contains(status, []byte("last backup")) {
		return fmt.Errorf("the nightly backup has written %q, and status says (%v):\n%s", files, err, status)
	}
	return nil
}

// checkCABundle checks that the image has public CAs, and that its programs use them: a CA that is added to the
// bundle must be trusted.
func (s *statefulSet) checkCABundle() error {
	path := filepath.Join(s.image.Root, "etc/ssl/certs/ca-certificates.crt")
	bundle, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if n := strings.Count(string(bundle), "BEGIN CERTIFICATE"); n < 50 {
		return fmt.Errorf("the image has only %d CAs", n)
	}
	authority, err := os.ReadFile(s.secret("clients-ca.crt"))
	if err != nil {
		return err
	}
	if err := os.WriteFile(path, slices.Concat(bundle, authority), 0); err != nil {
		return err
	}
	c := s.pods[0].container
	c.Env = slices.DeleteFunc(slices.Clone(c.Env), func(v string) bool {
		return strings.HasPrefix(v, "PHONONCTL_CACERT=")
	})
	return errors.Join(proctest.Run(c.Command(s.ctx, "phononctl", "--tls", "members")), os.WriteFile(path, bundle, 0))
}

// checkSentinel uses Sentinel by every name of the Service, from the pods' namespace and from another.
func (s *statefulSet) checkSentinel() error {
	return s.run(func() (errs error) {
		for _, namespace := range []string{kubemanifest.Namespace, "applications"} {
			for _, name := range dnsNames(s.Metadata.Name, namespace) {
				if err := s.useSentinel(name+":26379", namespace); err != nil {
					errs = errors.Join(errs, fmt.Errorf("sentinel %s, from the namespace %s: %w", name, namespace, err))
				}
			}
		}
		return errs
	})
}

// useSentinel connects to the sentinels that the one at addr announces, and writes to its master.
func (s *statefulSet) useSentinel(addr, namespace string) error {
	const master = "mymaster"
	dial := s.dialer(namespace)
	sentinel := redis.NewSentinelClient(&redis.Options{Addr: addr, Dialer: dial})
	defer sentinel.Close()
	others, err := sentinel.Sentinels(s.ctx, master).Result()
	if err != nil {
		return err
	}
	if len(others) != len(s.pods)-1 {
		return fmt.Errorf("it announces %d other sentinels, want %d", len(others), len(s.pods)-1)
	}
	for _, other := range others {
		conn, err := dial(s.ctx, "tcp", net.JoinHostPort(other["ip"], other["port"]))
		if err != nil {
			return err
		}
		conn.Close()
	}
	c := redis.NewFailoverClient(&redis.FailoverOptions{
		MasterName:    master,
		SentinelAddrs: []string{addr},
		Password:      s.password,
		Dialer:        dial,
	})
	defer c.Close()
	return c.Set(s.ctx, "sentinel", addr, 0).Err()
}
