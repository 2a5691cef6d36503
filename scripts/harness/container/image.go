// Package container builds the image from a Dockerfile with buildah, and runs commands in it as a container
// runtime would. The tests of the Kubernetes and Compose files use it. It needs root and Linux, and never pulls
// an image.
package container

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"

	"phonond/scripts/harness/proctest"
)

// Dockerfile is the path of the shipped Dockerfile, relative to the repository's root.
const Dockerfile = "scripts/package/Dockerfile"

// ArchiveUsage describes a flag that sets the archive of [Build].
const ArchiveUsage = "build the image from this `FILE` of make packages; default: from the binaries that the tests use"

// ErrUnsupported is returned when this process cannot run containers.
var ErrUnsupported = errors.New("containers need root and Linux")

// Image is an unpacked image.
type Image struct {
	Root   string // directory of its files
	Config struct {
		User                 string
		Env, Entrypoint, Cmd []string
	}
	libraries []Mount
}

// Build builds an image, and keeps all its files in dir. The working directory must be the repository's root.
//
// Static binaries take another compilation. So if archive is empty, the image gets the binaries that the other tests
// use, and its containers get this machine's shared libraries.
func Build(ctx context.Context, dockerfile, archive, dir string) (*Image, error) {
	if runtime.GOOS != "linux" || os.Geteuid() != 0 {
		return nil, ErrUnsupported
	}
	image := new(Image)
	files := filepath.Join(dir, "context")
	if archive == "" {
		archive = filepath.Join(dir, "test.tar")
		if err := packTestBinaries(ctx, archive); err != nil {
			return nil, err
		}
		libraries, _ := filepath.Glob("/lib*") // the pattern is valid
		for _, path := range libraries {
			image.libraries = append(image.libraries, Mount{Source: path, Target: path, ReadOnly: true})
		}
	}
	const prepare = `mkdir -p "$1"; cp "$2" "$1/archive"; cd "$1"; "$OLDPWD/scripts/package/ca-bundle.sh"`
	err := proctest.Run(exec.CommandContext(ctx, "sh", "-ec", prepare, "sh", files, archive))
	buildah := func(args ...string) string { // does nothing after an error
		if err != nil {
			return ""
		}
		var out, log strings.Builder
		cmd := exec.CommandContext(ctx, "buildah", "--storage-driver=vfs", "--root="+filepath.Join(dir, "storage"),
			"--runroot="+filepath.Join(dir, "run"))
		cmd.Args = append(cmd.Args, args...)
		cmd.Stdout = &out
		cmd.Stderr = &log
		if err = cmd.Run(); err != nil {
			err = fmt.Errorf("%s: %w\n%s", cmd, err, &log)
		}
		return strings.TrimSpace(out.String())
	}
	buildah("build", "--pull-never", "--isolation=chroot", "-f", dockerfile, "--build-arg", "ARCHIVE=archive", "-t", "phonond", files)
	image.Root = buildah("mount", buildah("from", "--pull-never", "localhost/phonond"))
	description := buildah("inspect", "--type=image", "localhost/phonond")
	if err != nil {
		return nil, err
	}
	return image, json.Unmarshal([]byte(description), &struct{ OCIv1 *Image }{image})
}

// packTestBinaries writes an archive with the layout of the released one.
func packTestBinaries(ctx context.Context, archive string) error {
	const top = "phonond-test"
	dir := filepath.Dir(archive)
	bin := filepath.Join(dir, top, "bin")
	if err := os.MkdirAll(filepath.Join(dir, top, "data"), 0o755); err != nil {
		return err
	}
	if _, err := proctest.Build(ctx, bin); err != nil {
		return err
	}
	if _, err := proctest.BuildPhononctl(ctx, bin); err != nil {
		return err
	}
	return proctest.Run(exec.CommandContext(ctx, "tar", "--mode=755", "-cf", archive, "-C", dir, top))
}
