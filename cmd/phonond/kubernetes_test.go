package main

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/scripts/harness/kubemanifest"
)

// Each pod must have a valid configuration with the manifest's secrets, phononctl must find its credentials
// there, and the termination grace period must cover a graceful stop.
func TestKubernetesManifestPassesConfigCheck(t *testing.T) {
	files, secrets := filepath.Join("../..", kubemanifest.Dir), t.TempDir()
	set, err := kubemanifest.Read(files)
	if err != nil {
		t.Fatal(err)
	}
	if err := kubemanifest.Secrets(files, t.TempDir(), secrets, func(args ...string) error {
		var out strings.Builder
		if run(t.Context(), append([]string{"cert"}, args...), nil, io.Discard, &out) != 0 {
			return errors.New(out.String())
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	c, grace := set.Container(), time.Duration(set.Spec.Template.Spec.Grace)*time.Second
	if sleep := time.Duration(c.Lifecycle.PreStop.Sleep.Seconds) * time.Second; sleep == 0 || grace < sleep+killTimeout {
		t.Errorf("preStop sleep is %v and grace period %v, but a node needs %v to stop", sleep, grace, killTimeout)
	}
	for _, name := range []string{"phonond-0", "phonond-1", "phonond-2"} {
		in := strings.NewReplacer("/secrets", secrets, "/data/node", filepath.Join(t.TempDir(), "node"))
		args := []string{"config", "check"}
		expanded, _ := c.Expand(name)
		for _, a := range expanded[1:] {
			args = append(args, in.Replace(a))
		}
		var out strings.Builder
		if code := run(t.Context(), args, nil, &out, &out); code != 0 {
			t.Errorf("%s: %s", name, out.String())
		}
	}
	for _, name := range []string{"PHONONCTL_PASSWORD_FILE", "PHONONCTL_CACERT"} {
		i := slices.IndexFunc(c.Env, func(e kubemanifest.Variable) bool { return e.Name == name })
		if i < 0 {
			t.Errorf("phononctl has no %s", name)
		} else if _, err := os.Stat(strings.Replace(c.Env[i].Value, "/secrets", secrets, 1)); err != nil {
			t.Error(err)
		}
	}
}
