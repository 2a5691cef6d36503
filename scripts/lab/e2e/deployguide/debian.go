//go:build unix

package deployguide

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"phonond/cluster/shared/atomicfile"
)

// bootstrap installs a minimal Debian with systemd in $1. It lacks even procps, so an undeclared dependency of the
// package fails. The machines are offline, so apt must not know of packages that it would try to download.
const bootstrap = `set -e
chmod 755 "$1"
debootstrap --variant=minbase --include=systemd,dbus bookworm "$1"
rm -rf "$1"/var/lib/apt/lists/* "$1"/var/cache/apt/archives/*.deb
truncate -s 0 "$1/etc/apt/sources.list" "$1/etc/machine-id" "$1/etc/resolv.conf"`

// debianRoot returns the directory with the nodes' operating system. The first run downloads it to the user's cache.
func debianRoot(ctx context.Context) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	root := filepath.Join(cache, "phonond-bookworm")
	if _, err := os.Stat(root); err == nil {
		return root, nil
	}
	fmt.Println("Installing Debian in", root)
	if err := os.MkdirAll(cache, 0o700); err != nil {
		return "", err
	}
	partial, err := os.MkdirTemp(cache, "phonond-partial-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(partial)
	// The namespaces keep an interrupted debootstrap from leaving mounts and processes behind.
	cmd := exec.CommandContext(ctx, "unshare", "--mount-proc", "--pid", "--kill-child", "sh", "-c", bootstrap, "bootstrap", partial)
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("debootstrap: %w\n%s", err, out)
	}
	return root, atomicfile.Rename(partial, root)
}
