//go:build unix

package deployguide

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"phonond/scripts/harness/proctest"
)

// cgroup is the control group that a machine's systemd manages: its directory in the unified hierarchy, followed on
// a hybrid host by the one in systemd's named hierarchy.
type cgroup []string

// newCgroup creates a child of this process's control group, whose limits therefore keep applying.
func newCgroup(name string) (c cgroup, err error) {
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return nil, err
	}
	paths := map[string]string{} // by controller
	for line := range strings.Lines(string(own)) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
		paths[fields[1]] = fields[2]
	}
	const mount = "/sys/fs/cgroup"
	c = cgroup{filepath.Join(mount, paths[""], name)}
	if _, err := os.Stat(mount + "/cgroup.procs"); err != nil {
		c = cgroup{filepath.Join(mount, "unified", paths[""], name), filepath.Join(mount, "systemd", paths["name=systemd"], name)}
	}
	for _, dir := range c {
		err = errors.Join(err, os.Mkdir(dir, 0o755))
	}
	return c, err
}

// systemd returns the host's process ID of the machine's systemd.
func (c cgroup) systemd() (string, error) {
	procs, err := os.ReadFile(filepath.Join(c[0], "payload/init.scope/cgroup.procs"))
	pids := strings.Fields(string(procs))
	if len(pids) != 1 { // its children start out in the same group
		return "", errors.Join(err, fmt.Errorf("init.scope has the processes %v", pids))
	}
	return pids[0], nil
}

// remove waits until the group's processes have exited, and deletes it.
func (c cgroup) remove() error {
	return proctest.Within(context.Background(), stepTimeout, func() (err error) {
		for _, dir := range c {
			err = errors.Join(err, removeDirs(dir))
		}
		return err
	})
}

// removeDirs deletes a tree of directories. Unlike os.RemoveAll it skips the files, which the kernel owns.
func removeDirs(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		if e.IsDir() {
			err = errors.Join(err, removeDirs(filepath.Join(dir, e.Name())))
		}
	}
	return errors.Join(err, os.Remove(dir))
}
