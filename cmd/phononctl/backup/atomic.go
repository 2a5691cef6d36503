package backup

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"phonond/cluster/shared/atomicfile"
)

// WriteFile writes a file atomically: an existing file is replaced only after the new one has been synced.
func WriteFile(name string, write func(io.Writer) error) error {
	switch info, err := os.Stat(name); {
	case name == "":
		return errors.New("the file name is empty")
	case err != nil: // the file most likely does not exist
	case info.IsDir():
		return fmt.Errorf("%s is a directory, not a file", name)
	case !info.Mode().IsRegular(): // the rename would replace a device such as /dev/null
		return fmt.Errorf("%s is not a regular file: to write a backup there, use - and redirect standard output", name)
	default:
		if name, err = filepath.EvalSymlinks(name); err != nil { // write through the symlink instead of replacing it
			return err
		}
	}

	dir := filepath.Dir(name)
	f, err := os.CreateTemp(dir, filepath.Base(name)+".part-*") // CreateTemp uses mode 0600
	if err != nil {
		return fmt.Errorf("cannot create a file in the directory %s: %w", dir, errors.Unwrap(err))
	}
	return atomicfile.Commit(f, func() (string, error) { return name, write(f) })
}
