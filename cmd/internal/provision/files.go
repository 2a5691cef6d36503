package provision

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"phonond/cluster/shared/atomicfile"
)

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// copyFile copies a file with mode 0600. Certificates get 0644, because Prometheus and other clients read them.
// Programs stay executable.
func copyFile(to, from string) error {
	info, err := os.Stat(from)
	if err != nil {
		return err
	}
	data, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	if err := atomicfile.MkdirAll(filepath.Dir(to), 0o700); err != nil {
		return err
	}
	mode := 0o600 | info.Mode()&0o100
	if strings.HasSuffix(to, ".crt") {
		mode = 0o644
	}
	return atomicfile.ReplaceAs(to, data, mode)
}

// filesIn returns the relative paths of the files below root, following symbolic links. For a file, that is ".".
func filesIn(root string) (names []string, err error) {
	info, err := os.Stat(root)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case err != nil:
		return nil, err
	case !info.IsDir():
		return []string{"."}, nil
	}
	entries, err := os.ReadDir(root)
	for _, e := range entries {
		below, err := filesIn(filepath.Join(root, e.Name()))
		if err != nil {
			return nil, err
		}
		for _, name := range below {
			names = append(names, filepath.Join(e.Name(), name))
		}
	}
	return names, err
}

// copyTree copies a file or the files below a directory, if it exists.
func copyTree(to, from string) error {
	names, err := filesIn(from)
	for _, name := range names {
		err = errors.Join(err, copyFile(filepath.Join(to, name), filepath.Join(from, name)))
	}
	return err
}

// staging is a directory in which files are created and validated before they replace those in its parent. It
// holds an exclusive flock on the parent.
type staging struct {
	dir, parent string
	lock        *os.File
}

// replacedPrefix marks a directory that commit has moved aside.
const replacedPrefix = ".replaced-"

// stage opens an empty staging directory, after cleaning up any interrupted commit.
func stage(parent string) (s *staging, err error) {
	s = &staging{dir: filepath.Join(parent, ".staging"), parent: parent}
	s.lock, err = os.Open(parent)
	if err != nil {
		return nil, err
	}
	if err = syscall.Flock(int(s.lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return nil, errors.Join(fmt.Errorf("lock %s (is another phonond writing to it?): %w", parent, err), s.lock.Close())
	}
	err = s.clean()
	if err == nil {
		err = os.Mkdir(s.dir, 0o700)
	}
	if err != nil {
		return nil, errors.Join(err, s.lock.Close())
	}
	return s, nil
}

// clean removes the staging directory and the old directories that commit renamed. If the new version of one is
// missing, it restores the old one instead.
func (s *staging) clean() error {
	entries, err := os.ReadDir(s.parent)
	for _, e := range entries {
		name, aside := strings.CutPrefix(e.Name(), replacedPrefix)
		old := filepath.Join(s.parent, e.Name())
		path := filepath.Join(s.parent, name)
		switch {
		case !aside:
		case exists(path):
			err = errors.Join(err, os.RemoveAll(old))
		default:
			err = errors.Join(err, atomicfile.Rename(old, path))
		}
	}
	return errors.Join(err, os.RemoveAll(s.dir))
}

func (s *staging) close() error { return errors.Join(s.clean(), s.lock.Close()) }

// commit moves the named files and directories to the parent, in order. Each is replaced atomically, even
// across a crash.
func (s *staging) commit(names ...string) error {
	err := filepath.WalkDir(s.dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		return errors.Join(f.Sync(), f.Close())
	})
	if err != nil {
		return err
	}

	for _, name := range names {
		path := filepath.Join(s.parent, name)
		// A rename cannot replace a directory that has files, so the old one is moved aside first. After a crash
		// between the two renames, clean puts it back.
		if info, err := os.Lstat(path); err == nil && info.IsDir() {
			if err := atomicfile.Rename(path, filepath.Join(s.parent, replacedPrefix+name)); err != nil {
				return err
			}
		}
		if err := atomicfile.Rename(filepath.Join(s.dir, name), path); err != nil {
			return err
		}
	}
	return nil
}
