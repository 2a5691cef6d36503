// Package kubemanifest parses the Kubernetes manifest in scripts/package/kubernetes and creates the Secret that
// it lists, for tests that run its pods as local processes. It never contacts Kubernetes.
package kubemanifest

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Dir is the manifest's directory, relative to the repository's root.
const Dir = "scripts/package/kubernetes"

// Set holds the StatefulSet's fields that affect a node's process or the order in which pods start and stop.
type Set struct {
	Metadata struct{ Name string }
	Spec     struct {
		ServiceName    string `yaml:"serviceName"`
		Replicas       int
		Policy         string                `yaml:"podManagementPolicy"`
		UpdateStrategy struct{ Type string } `yaml:"updateStrategy"`
		Template       struct{ Spec Pod }
	}
	MaxUnavailable int `yaml:"-"` // the PodDisruptionBudget's maxUnavailable; the budget precedes the set in the file
}

// Pod is the pod template's spec.
type Pod struct {
	Grace      int `yaml:"terminationGracePeriodSeconds"`
	Containers []Container
}

// Container is the container of a node.
type Container struct {
	Args  []string
	Env   []struct{ Name, Value string }
	Ports []struct {
		Name   string
		Number int `yaml:"containerPort"`
	}
	Lifecycle struct {
		PreStop struct{ Sleep struct{ Seconds int } } `yaml:"preStop"`
	}
	Liveness  Probe `yaml:"livenessProbe"`
	Readiness Probe `yaml:"readinessProbe"`
	Resources struct{ Limits struct{ Memory string } }
}

// Probe is a liveness or readiness probe.
type Probe struct {
	HTTPGet   struct{ Path, Port, Scheme string } `yaml:"httpGet"`
	Delay     int                                 `yaml:"initialDelaySeconds"`
	Period    int                                 `yaml:"periodSeconds"`
	Timeout   int                                 `yaml:"timeoutSeconds"`
	Successes int                                 `yaml:"successThreshold"`
	Failures  int                                 `yaml:"failureThreshold"`
}

// UnmarshalYAML applies Kubernetes' defaults before decoding.
func (p *Probe) UnmarshalYAML(node *yaml.Node) error {
	type plain Probe
	*p = Probe{Period: 10, Timeout: 1, Successes: 1, Failures: 3}
	return node.Decode((*plain)(p))
}

// Read reads the StatefulSet from the manifest in dir.
func Read(dir string) (*Set, error) {
	file, err := os.Open(filepath.Join(dir, "phonond.yaml"))
	if err != nil {
		return nil, err
	}
	defer file.Close()
	s := new(Set)
	for dec := yaml.NewDecoder(file); ; {
		var document yaml.Node
		if err := dec.Decode(&document); err != nil {
			return nil, fmt.Errorf("%s has no StatefulSet: %w", file.Name(), err)
		}
		var kind struct {
			Kind string
			Spec struct {
				MaxUnavailable int `yaml:"maxUnavailable"`
			}
		}
		if err := document.Decode(&kind); err != nil {
			return nil, err
		}
		if kind.Kind == "PodDisruptionBudget" {
			s.MaxUnavailable = kind.Spec.MaxUnavailable
		}
		if kind.Kind != "StatefulSet" {
			continue
		}
		if err := document.Decode(s); err != nil {
			return nil, err
		}
		if len(s.Spec.Template.Spec.Containers) != 1 {
			return nil, errors.New("the pod must have exactly one container")
		}
		return s, nil
	}
}

// Container returns the only container of a pod.
func (s *Set) Container() *Container { return &s.Spec.Template.Spec.Containers[0] }

// Setting returns the value of a flag in the arguments of a node.
func (c *Container) Setting(flag string) (string, error) {
	for _, a := range c.Args {
		if value, ok := strings.CutPrefix(a, flag+"="); ok {
			return value, nil
		}
	}
	return "", fmt.Errorf("the manifest has no %s", flag)
}

// MemoryLimit returns the limit of the container in MiB.
func (c *Container) MemoryLimit() (mib int, err error) {
	unit, limit := 1, c.Resources.Limits.Memory
	number, gib := strings.CutSuffix(limit, "Gi")
	if gib {
		unit = 1 << 10
	} else {
		number, _ = strings.CutSuffix(limit, "Mi")
	}
	if _, err := fmt.Sscanf(number, "%d", &mib); err != nil {
		return 0, fmt.Errorf("the memory limit %q is not a number with Mi or Gi: %w", limit, err)
	}
	return mib * unit, nil
}

// Secrets runs the "phonond cert" command quoted in the kustomization under files, and copies the Secret's
// files from the command's output directory (certs) into dir. The cert callback runs the command; the last
// arguments list additional nodes as REGION/NODE=HOST.
func Secrets(files, certs, dir string, cert func(args ...string) error, more ...string) error {
	text, err := os.ReadFile(filepath.Join(files, "kustomization.yaml"))
	if err != nil {
		return err
	}
	var list struct {
		SecretGenerator []struct{ Files []string } `yaml:"secretGenerator"`
	}
	if err := yaml.Unmarshal(text, &list); err != nil {
		return err
	}
	_, typed, _ := strings.Cut(string(text), "phonond cert ")
	typed, _, _ = strings.Cut(typed, "\n")
	if err := cert(slices.Concat([]string{"--dir", certs}, strings.Fields(typed), more)...); err != nil {
		return err
	}
	wanted := list.SecretGenerator[0].Files
	for _, node := range more {
		wanted = append(wanted, filesOf(node)...)
	}
	for _, file := range wanted {
		name, from, renamed := strings.Cut(file, "=")
		if !renamed {
			name, from = filepath.Base(file), file
		}
		b, err := os.ReadFile(filepath.Join(certs, strings.TrimPrefix(from, "phonond-certs/")))
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(dir, name), b, 0o600); err != nil {
			return err
		}
	}
	return nil
}

// filesOf returns the secretGenerator entries for an additional node.
func filesOf(node string) (lines []string) {
	_, name, _ := strings.Cut(node, "/")
	name, _, _ = strings.Cut(name, "=")
	for _, file := range []string{"node.crt", "node.key", "resp.crt", "resp.key"} {
		lines = append(lines, fmt.Sprintf("%s.%s=phonond-certs/nodes/%s/%s", name, file, name, file))
	}
	return lines
}
