//go:build unix

package kubernetes

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"phonond/scripts/harness/kubemanifest"
	"phonond/scripts/harness/proctest"
)

// statefulSet is the controller's view of the StatefulSet.
type statefulSet struct {
	*kubemanifest.Set
	ctx       context.Context // cancelled by the first failed write
	fail      context.CancelCauseFunc
	dir       string // directory for volumes, secrets and logs
	program   string
	pods      []*pod
	service   *service
	password  string
	timeout   time.Duration // how long a pod may take to become ready
	revision  int           // current revision of the pod template, starting at 1
	loseDisks bool          // each deleted pod loses its disk
	kubectl   kubectl
}

// newStatefulSet reads the manifest, and prepares the binaries, secrets and pods.
func newStatefulSet(ctx context.Context, dir string) (s *statefulSet, err error) {
	s = &statefulSet{dir: dir, revision: 1, kubectl: kubectl{dir: dir}}
	s.ctx, s.fail = context.WithCancelCause(ctx)
	if s.Set, err = kubemanifest.Read(kubemanifest.Dir); err != nil {
		return nil, fmt.Errorf("run this in the root of the repository: %w", err)
	}
	if s.Spec.Policy != "Parallel" {
		return nil, errors.New("podManagementPolicy must be Parallel: a new cluster needs all its nodes to bootstrap")
	}
	if _, err := proctest.BuildPhononctl(ctx, dir); err != nil {
		return nil, err
	}
	if s.program, err = proctest.Build(ctx, dir); err != nil {
		return nil, err
	}
	if err := os.Mkdir(s.secret(""), 0o700); err != nil {
		return nil, err
	}
	if err := s.certify(); err != nil {
		return nil, err
	}
	password, err := os.ReadFile(s.secret("password"))
	if err != nil {
		return nil, err
	}
	authority, err := os.ReadFile(s.secret("clients-ca.crt"))
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	s.password = strings.TrimSpace(string(password))
	s.service = &service{port: "redis", tls: &tls.Config{RootCAs: roots, ServerName: s.Metadata.Name}}
	_, err = s.grow(s.Spec.Replicas)
	return s, err
}

// secret returns the path of a file in the pods' Secret.
func (s *statefulSet) secret(name string) string { return filepath.Join(s.dir, "secrets", name) }

// cert runs "phonond cert".
func (s *statefulSet) cert(args ...string) error {
	return proctest.Run(exec.CommandContext(s.ctx, s.program, append([]string{"cert"}, args...)...))
}

// certify creates the pods' Secret, including the files of the nodes in more, which the manifest does not list.
func (s *statefulSet) certify(more ...string) error {
	return kubemanifest.Secrets(kubemanifest.Dir, filepath.Join(s.dir, "certs"), s.secret(""), s.cert, more...)
}

// grow prepares additional pods, up to a total of replicas.
func (s *statefulSet) grow(replicas int) (more []*pod, err error) {
	for i := len(s.pods); i < replicas; i++ {
		p, err := newPod(fmt.Sprintf("%s-%d", s.Metadata.Name, i), s.dir, s.Container())
		if err != nil {
			return nil, err
		}
		more = append(more, p)
	}
	s.pods = append(s.pods, more...)
	return more, nil
}

func (s *statefulSet) close() {
	for _, p := range s.pods {
		p.kill()
	}
}

// start starts a pod, with the manifest's paths, names and addresses replaced by local ones.
func (s *statefulSet) start(p *pod) error {
	replaced := []string{"/secrets", s.secret(""), "/data/", p.dir + "/"}
	for _, port := range s.Container().Ports {
		replaced = append(replaced, fmt.Sprint("0.0.0.0:", port.Number), p.addrs[port.Name])
	}
	for _, q := range s.pods {
		replaced = append(replaced, q.name+"."+s.Spec.ServiceName, q.addrs["nodes"])
	}
	c := *s.Container()
	c.Args = strings.Split(strings.ReplaceAll(strings.Join(c.Args, "\n"), "$(POD)", p.name), "\n")
	return p.start(s.program, &c, strings.NewReplacer(replaced...), s.service)
}

// containerError returns an error if Kubernetes would restart a container.
func (s *statefulSet) containerError() (err error) {
	for _, p := range s.pods {
		if p.process != nil && p.terminating == nil {
			err = errors.Join(err, p.containerError())
		}
	}
	return err
}

// failure returns the error of the first failed write, if any.
func (s *statefulSet) failure() error {
	if s.ctx.Err() != nil {
		return context.Cause(s.ctx)
	}
	return nil
}
