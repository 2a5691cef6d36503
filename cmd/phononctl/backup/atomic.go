package backup

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"phonond/cluster/shared/atomicfile"
	"phonond/fsm/lineage"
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

// CheckOverwrite returns an error if the named file may hold the only copy of data that a new backup lacks.
func CheckOverwrite(name string, next Header) error {
	if info, err := os.Stat(name); err != nil || info.Size() == 0 { // WriteFile reports an unusable name
		return nil
	}
	old, err := readHeader(name)
	lost := slices.IndexFunc(next.Missing, func(m Missing) bool {
		return !slices.ContainsFunc(old.Missing, func(o Missing) bool { return o.String() == m.String() })
	})
	var why string
	switch {
	case err != nil:
		why = fmt.Sprintf("its contents are unknown (%v)", err)
	case old.origin() != next.origin() && (old.LineageID != lineage.Dev || next.LineageID != lineage.Dev):
		why = fmt.Sprintf("it is a backup of another cluster (%s, id %s)", old.Cluster, old.ClusterID)
	case lost >= 0:
		why = fmt.Sprintf("it has %s, which this partial backup lacks", next.Missing[lost])
	case next.LacksUsers() && !old.LacksUsers():
		why = "it has the users, which this backup lacks for want of the permission +acl|list"
	default:
		return nil
	}
	return fmt.Errorf("%s is kept, because %s: name another file, or delete that one", name, why)
}

// KeepPredecessor renames the named file if it is a backup of a cluster that restores link to that of the new one. It
// may have writes that the restored backup lacked, and a refusal would stop the new cluster's nightly backups. It returns
// the new name, or "".
func KeepPredecessor(name string, next Header) (kept string, _ error) {
	old, err := readHeader(name)
	if err != nil || old.ClusterID == next.ClusterID || old.origin() != next.origin() {
		return "", nil // [CheckOverwrite] has judged it
	}
	if name, err = filepath.EvalSymlinks(name); err != nil {
		return "", err
	}
	kept = fmt.Sprintf("%s.%d", name, old.TimeMs)
	return kept, atomicfile.Rename(name, kept)
}

func readHeader(name string) (Header, error) {
	f, err := os.Open(name)
	if err != nil {
		return Header{}, errors.Unwrap(err)
	}
	defer f.Close()
	_, h, err := newReader(f)
	return h, err
}
