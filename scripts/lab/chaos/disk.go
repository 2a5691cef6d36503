package chaos

import (
	"errors"
	"os"
	"strings"

	"phonond/scripts/harness/netns"
	"phonond/scripts/harness/proctest"
)

// disk is a small file system that holds one node's data.
type disk struct {
	*proctest.Disk
	freeze bool // true if the file system can be frozen
}

// newTmpfs mounts a file system in memory.
func newTmpfs(mount string, size int64) (*disk, error) {
	d, err := proctest.NewDisk(mount, size)
	return &disk{Disk: d}, err
}

// newImage mounts a loopback ext4 image. Unlike a tmpfs, it can be frozen.
func newImage(mount string, size int64) (*disk, error) {
	if err := os.Mkdir(mount, 0o700); err != nil {
		return nil, err
	}
	image := mount + ".img"
	f, err := os.Create(image)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(f.Truncate(size), f.Close()); err != nil {
		return nil, err
	}
	err = netns.Command("", "mkfs.ext4", "-q", "-m", "0", image)
	if err == nil {
		err = netns.Command("", "mount", "-o", "loop", image, mount)
	}
	return &disk{Disk: &proctest.Disk{Mount: mount}, freeze: true}, err
}

// hang freezes the file system, so that every write blocks until thaw.
func (d *disk) hang() error { return netns.Command("", "fsfreeze", "-f", d.Mount) }

// thaw ends hang. It returns an error if the file system is not frozen.
func thaw(mount string) error { return netns.Command("", "fsfreeze", "-u", mount) }

// mountPoints returns all mount points.
func mountPoints() ([]string, error) {
	b, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return nil, err
	}
	var list []string
	for line := range strings.Lines(string(b)) {
		if f := strings.Fields(line); len(f) > 4 {
			list = append(list, f[4])
		}
	}
	return list, nil
}
