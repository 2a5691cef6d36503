//go:build unix

package proctest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
)

// Disk is a small file system for one node's data. Mounting it needs root.
type Disk struct{ Mount string }

// NewDisk mounts a tmpfs of size bytes.
func NewDisk(mount string, size int64) (*Disk, error) {
	if err := os.Mkdir(mount, 0o700); err != nil {
		return nil, err
	}
	if err := Run(exec.Command("mount", "-t", "tmpfs", "-o", fmt.Sprintf("size=%d,mode=0700", size), "phonond", mount)); err != nil {
		return nil, err
	}
	return &Disk{mount}, nil
}

// AsRoot returns a command that re-executes this binary as root of a user namespace, where it may mount file
// systems.
func AsRoot(ctx context.Context, args ...string) *exec.Cmd {
	return exec.CommandContext(ctx, "unshare", append([]string{"--user", "--map-root-user", "--mount", os.Args[0]}, args...)...)
}

// DataDir returns the node's data directory on the disk.
func (d *Disk) DataDir() string { return filepath.Join(d.Mount, "data") }

func (d *Disk) filler() string { return filepath.Join(d.Mount, "filler") }

// diskBlock is the file system's allocation unit.
const diskBlock = 4 << 10

// Fill takes up all free space with a filler file.
func (d *Disk) Fill() error {
	f, err := os.OpenFile(d.filler(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return ignoreFull(err)
	}
	defer f.Close()
	// Large blocks first: small ones alone would take minutes if the node keeps freeing space.
	for _, size := range []int{1 << 20, diskBlock} {
		for block := make([]byte, size); err == nil; {
			_, err = f.Write(block)
		}
		if err = ignoreFull(err); err != nil {
			return err
		}
	}
	return nil
}

func ignoreFull(err error) error {
	if errors.Is(err, syscall.ENOSPC) {
		return nil
	}
	return err
}

// Free releases the space taken by [Disk.Fill].
func (d *Disk) Free() error {
	if err := os.Remove(d.filler()); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// Close unmounts the file system, which must not be in use.
func (d *Disk) Close() error { return Run(exec.Command("umount", d.Mount)) }
