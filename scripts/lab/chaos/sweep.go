package chaos

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"phonond/scripts/harness/netns"
)

// sweep removes the mounts and namespaces left by killed runs. Their names contain the id of a process that
// does not exist.
func sweep() error {
	var errs []error
	leftover := func(name string) bool {
		rest, ok := strings.CutPrefix(name, netns.Prefix)
		pid, _, _ := strings.Cut(rest, "-")
		if _, err := strconv.Atoi(pid); !ok || err != nil {
			return false
		}
		_, err := os.Stat("/proc/" + pid)
		return errors.Is(err, os.ErrNotExist)
	}
	mounts, err := mountPoints()
	errs = append(errs, err)
	for _, m := range mounts {
		if leftover(filepath.Base(filepath.Dir(m))) {
			thaw(m)
			errs = append(errs, netns.Command("", "umount", m))
		}
	}
	names, err := filepath.Glob(filepath.Join("/run/netns", netns.Prefix+"*"))
	errs = append(errs, err)
	for _, n := range names {
		if leftover(filepath.Base(n)) {
			errs = append(errs, netns.Command("", "ip", "netns", "del", filepath.Base(n)))
		}
	}
	return errors.Join(errs...)
}
