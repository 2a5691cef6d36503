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
	// What follows the log's name: a number, or a date. Before the extension, a number may be a process or a port.
	rotationSuffix = regexp.MustCompile(`^(?:\.(\d{1,5})|[._-](\d{4}[-.\d_T]*\d))$`)
	innerDate      = regexp.MustCompile(`^[._-](20\d\d[-._]?[01]\d[-._]?[0-3]\d[-.\d_T]*)$`)
	innerNumber    = regexp.MustCompile(`^[._-]\d{1,3}$`)
)

// Closing a file drops the locks that the process has on it, so a database must never be opened.
var database = regexp.MustCompile(`\.(db|duckdb|sqlite)`)

// file is one file of a log, as it was listed.
type file struct {
	path     string
	date     string
	number   int
	info     fs.FileInfo
	rotated  bool // it is not the current file
	stray    bool // its name may be that of a rotated file, or of another log
	numbered bool // it is a stray with a short number before the extension, as some libraries rotate
	suspect  bool // it is numbered, and no newer than the current file, so it must not be skipped silently
	replaced bool // the current file was created after this one's last write, so this is no copy of it
	final    bool // nobody will finish its last line, neither here nor in the current file
}

// stem returns the path without the compression's extension.
func (f file) stem() string { return strings.TrimSuffix(f.path, f.compression()) }

// compression returns the extension of a compressed file, or "".
func (f file) compression() string { return compressionSuffix.FindString(f.path) }

func (f file) readable() bool { return f.compression() == "" || f.compression() == ".gz" }

// beingCompressed reports whether a compressed file's original is still there.
func (f file) beingCompressed(files []file) bool {
	original := f.stem()
	return slices.ContainsFunc(files, func(other file) bool { return other.path == original })
}

// listFiles returns the files of a log that exist: the strays, the rotated ones, oldest first, and the current one. If
// there are only strays, it returns [fs.ErrNotExist].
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
	named = slices.DeleteFunc(named, func(f file) bool { return f.path == link || f.path == target })
	slices.SortFunc(named, func(a, b file) int {
		return cmp.Or(falseFirst(!a.stray, !b.stray),
			cmp.Compare(a.date, b.date), cmp.Compare(b.number, a.number), cmp.Compare(a.path, b.path))
	})

	var files []file
	for _, f := range append(slices.Compact(named), file{path: target}) {
		switch f.info, err = os.Stat(f.path); {
		case errors.Is(err, fs.ErrNotExist), f.stray && (err != nil || !f.readable()):
		case err != nil:
			return nil, err
		case f.info.Mode().IsRegular():
			files = append(files, f)
		case !f.rotated:
			return nil, fmt.Errorf("%w: %s is not a regular file, so it cannot be read again from a position",
				ErrUnreadable, path)
		}
	}
	last := len(files) - 1
	if last < 0 || files[last].stray {
		return nil, &fs.PathError{Op: "open", Path: path, Err: fs.ErrNotExist}
	}
	if !files[last].rotated {
		date(files[:last], files[last])
	}
	return files, nil
}

func falseFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

// date tells renaming from copying and truncating, which keeps the current file, and may split a line.
func date(files []file, current file) {
	born := birthTime(current)
	if born.After(current.info.ModTime()) { // it was copied here with its times, and so were the others
		return
	}
	for i, f := range files {
		closed := !f.stray && f.stem() != files[len(files)-1].stem()
		if f.compression() != "" {
			closed = !f.beingCompressed(files)
		}
		files[i].replaced = f.info.ModTime().Before(born)
		files[i].suspect = f.numbered && !f.info.ModTime().After(born) // a rotation may take less than a clock's tick
		files[i].final = files[i].replaced && closed
	}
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
		if f, ok := parseName(filepath.Base(log), entry.Name()); ok {
			f.path, f.rotated = filepath.Join(directory, entry.Name()), true
			found = append(found, f)
		}
	}
	return found, err
}

// parseName returns false unless the name may be that of a rotated file.
func parseName(base, name string) (file, bool) {
	extension := filepath.Ext(strings.TrimLeft(base, "."))
	rest, ok := strings.CutPrefix(name, strings.TrimSuffix(base, extension))
	if !ok {
		return file{}, false
	}
	rest = compressionSuffix.ReplaceAllString(rest, "")
	if suffix, ok := strings.CutPrefix(rest, extension); ok {
		if parts := rotationSuffix.FindStringSubmatch(suffix); parts != nil {
			number, _ := strconv.Atoi(parts[1]) // 0 for a date
			return file{date: parts[2], number: number}, true
		}
	} else if inner, ok := strings.CutSuffix(rest, extension); !ok {
		return file{}, false
	} else if parts := innerDate.FindStringSubmatch(inner); parts != nil {
		return file{date: parts[1]}, true
	} else if innerNumber.MatchString(inner) {
		return file{stray: true, numbered: true}, !database.MatchString(rest)
	}
	return file{stray: true}, !database.MatchString(rest)
}
