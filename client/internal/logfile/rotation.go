package logfile

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// These match the names that logrotate and logging libraries give to rotated files.
var (
	compressionSuffix = regexp.MustCompile(`\.(gz|7z|br|bz2|lz|lz4|lzma|lzo|xz|Z|zip|zst)$`)
	rotationSuffix    = regexp.MustCompile(`^(?:\.(\d{1,5})|[.-](\d{4}[-.\d_T]*\d))$`) // a number, or a date
)

// file is one file of a log, as it was listed.
type file struct {
	path    string
	rotated bool
	date    string
	number  int
	info    fs.FileInfo
}

// compression returns the extension of a compressed file, or "".
func (f file) compression() string { return compressionSuffix.FindString(f.path) }

func (f file) readable() bool { return f.compression() == "" || f.compression() == ".gz" }

// beingCompressed reports whether a compressed file's original is still there.
func (f file) beingCompressed(files []file) bool {
	original := strings.TrimSuffix(f.path, f.compression())
	return slices.ContainsFunc(files, func(other file) bool { return other.path == original })
}

// listFiles returns the files of a log that exist, oldest first, or [fs.ErrNotExist]. The log itself is the last.
func listFiles(path string) ([]file, error) {
	link, target, err := resolve(path)
	if err != nil {
		return nil, err
	}
	var named []file
	for _, log := range slices.Compact([]string{link, target}) {
		rotated, err := findRotated(log)
		if err != nil {
			return nil, err
		}
		named = append(named, rotated...)
	}
	slices.SortFunc(named, func(a, b file) int {
		return cmp.Or(cmp.Compare(a.date, b.date), cmp.Compare(b.number, a.number), cmp.Compare(a.path, b.path))
	})

	var files []file
	for _, f := range append(named, file{path: target}) {
		switch f.info, err = os.Stat(f.path); {
		case errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return nil, err
		case f.info.Mode().IsRegular():
			files = append(files, f)
		case !f.rotated:
			return nil, fmt.Errorf("%w: %s is not a regular file, so it cannot be read again from a position",
				ErrUnreadable, path)
		}
	}
	if len(files) == 0 {
		return nil, &fs.PathError{Op: "open", Path: path, Err: fs.ErrNotExist}
	}
	return files, nil
}

// resolve returns a path in its real directory, and what it links to. They are equal if it is no symbolic link. The
// target need not exist.
func resolve(path string) (link, target string, err error) {
	const maxLinks = 40 // as in Linux. Then Stat reports the loop
	for range maxLinks {
		directory, base := filepath.Split(path)
		if directory, err = filepath.EvalSymlinks(cmp.Or(directory, ".")); err != nil {
			return "", "", err
		}
		target = filepath.Join(directory, base)
		link = cmp.Or(link, target)
		if path, err = os.Readlink(target); err != nil {
			break
		}
		if !filepath.IsAbs(path) {
			path = directory + string(filepath.Separator) + path
		}
	}
	return link, target, nil
}

func findRotated(log string) ([]file, error) {
	directory := filepath.Dir(log)
	entries, err := os.ReadDir(directory)
	var found []file
	for _, entry := range entries {
		suffix, ok := strings.CutPrefix(entry.Name(), filepath.Base(log))
		if !ok {
			continue
		}
		if parts := rotationSuffix.FindStringSubmatch(compressionSuffix.ReplaceAllString(suffix, "")); parts != nil {
			number, _ := strconv.Atoi(parts[1]) // 0 for a date
			path := filepath.Join(directory, entry.Name())
			found = append(found, file{path: path, rotated: true, date: parts[2], number: number})
		}
	}
	return found, err
}
