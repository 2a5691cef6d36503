//go:build unix

package kubernetes

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"phonond/scripts/harness/container"
	"phonond/scripts/harness/kubemanifest"
	"phonond/scripts/harness/netns"
	"phonond/scripts/harness/proctest"
)

// statefulSet is the controller's view of the StatefulSet.
type statefulSet struct {
	*kubemanifest.Set
	ctx       context.Context // cancelled by the first failed write or update
	fail      context.CancelCauseFunc
	dir       string // directory for volumes, secrets and logs
	archive   string // see container.Build
	manifest  string // directory of the applied manifest
	image     *container.Image
	network   *netns.Network
	roots     *x509.CertPool // the CA that clients trust
	pods      []*pod
	service   *service
	password  string
	timeout   time.Duration // how long a pod may take to become ready
	revision  int           // current revision of the pod template, starting at 1
	loseDisks bool          // each deleted pod loses its disk
	kubectl   kubectl
}

// apply builds the image, reads the manifest and issues the certificates, from the files of the checkout in source.
// Running pods get only the certificates.
func (s *statefulSet) apply(source string) (err error) {
	s.manifest = filepath.Join(source, kubemanifest.Dir)
	s.Set, err = kubemanifest.Read(s.manifest)
	if err != nil {
		return fmt.Errorf("run this in the root of the repository: %w", err)
	}
	if s.Spec.Policy != "Parallel" {
		return errors.New("podManagementPolicy must be Parallel: a new cluster needs all its nodes to bootstrap")
	}
	dir, err := os.MkdirTemp(s.dir, "image-")
	if err != nil {
		return err
	}
	s.image, err = container.Build(s.ctx, filepath.Join(source, container.Dockerfile), s.archive, dir)
	if err != nil {
		return err
	}
	return s.certify()
}

// create applies the files in source, and prepares the pods and the clients' credentials.
func (s *statefulSet) create(source string) error {
	if err := os.Mkdir(s.secret(""), 0o755); err != nil {
		return err
	}
	if err := s.apply(source); err != nil {
		return err
	}
	password, err := os.ReadFile(s.secret("password"))
	if err != nil {
		return err
	}
	authority, err := os.ReadFile(s.secret("clients-ca.crt"))
	if err != nil {
		return err
	}
	s.password, s.roots = strings.TrimSpace(string(password)), x509.NewCertPool()
	s.roots.AppendCertsFromPEM(authority)
	s.network, err = netns.New()
	if err != nil {
		return err
	}
	_, err = s.grow(s.Spec.Replicas)
	return err
}

// secret returns the path of a file in the pods' Secret.
func (s *statefulSet) secret(name string) string { return filepath.Join(s.dir, "secrets", name) }

// cert runs "phonond cert".
func (s *statefulSet) cert(args ...string) error {
	return proctest.Run(exec.CommandContext(s.ctx, filepath.Join(s.image.Root, "phonond"), append([]string{"cert"}, args...)...))
}

// certify creates the pods' Secret, including the files of the nodes in more, which the manifest does not list.
func (s *statefulSet) certify(more ...string) error {
	return kubemanifest.Secrets(s.manifest, filepath.Join(s.dir, "certs"), s.secret(""), s.cert, more...)
}

// grow prepares additional pods, up to a total of replicas.
func (s *statefulSet) grow(replicas int) (more []*pod, err error) {
	for i := len(s.pods); i < replicas; i++ {
		p, err := newPod(fmt.Sprintf("%s-%d", s.Metadata.Name, i), s.dir, s.Container(), s.network)
		if err != nil {
			return nil, err
		}
		more = append(more, p)
	}
	s.pods = append(s.pods, more...)
	return more, s.writeHosts()
}

func (s *statefulSet) close() {
	for _, p := range s.pods {
		p.kill()
	}
	if s.network != nil {
		s.network.Close()
	}
}

// start starts a pod from the current image and template.
func (s *statefulSet) start(p *pod) error {
	mounts := []container.Mount{{Source: s.hostsFile(), Target: "/etc/hosts"}}
	for _, m := range s.Container().Mounts {
		dir, err := s.volume(p, m.Name)
		if err != nil {
			return err
		}
		mounts = append(mounts, container.Mount{Source: dir, Target: m.Path, ReadOnly: m.ReadOnly})
	}
	p.container = container.Container{Image: s.image, Enter: s.network.Enter(p.name), Mounts: mounts}
	return p.start(s.Container(), s.service)
}

// volume prepares a volume of a pod, and returns its directory. As in Kubernetes, root and fsGroup own it.
func (s *statefulSet) volume(p *pod, name string) (dir string, err error) {
	spec := s.Spec.Template.Spec
	share := func(path string, mode os.FileMode) error {
		return errors.Join(os.Chown(path, 0, spec.Security.FSGroup), os.Chmod(path, mode))
	}
	for _, v := range spec.Volumes {
		if v.Name == name && v.Secret != nil {
			files, err := os.ReadDir(s.secret(""))
			for _, file := range files {
				err = errors.Join(err, share(s.secret(file.Name()), v.Secret.Mode))
			}
			return s.secret(""), err
		}
	}
	dir = filepath.Join(p.dir, name)
	return dir, errors.Join(os.MkdirAll(dir, 0o700), share(dir, 0o775|os.ModeSetgid))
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

// failure returns the error of the first failed write or update, if any.
func (s *statefulSet) failure() error {
	if s.ctx.Err() != nil {
		return context.Cause(s.ctx)
	}
	return nil
}
