package nightly

import (
	"context"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"phonond/cluster/shared/atomicfile"
	"phonond/cmd/phononctl/backup"
)

const (
	tempPrefix = ".nightly-"
	timeLayout = "20060102T150405.000Z"
	// A backup leaves a sixth of its disk free, up to maxReserve. That exceeds the default of disk.low, at which a
	// node on the same disk would reject writes.
	maxReserve = 1 << 30
)

// write makes a backup in j.Dir. It reads the file back before it deletes older ones.
func (j *Job) write(ctx context.Context, partial bool) (r Result, err error) {
	j.removeAbandoned()
	f, err := os.CreateTemp(j.Dir, tempPrefix+"*")
	if err != nil {
		return r, err
	}
	var path string
	err = atomicfile.Commit(f, func() (_ string, err error) {
		if r.Summary, err = j.fill(ctx, f, partial); err == nil {
			path, err = filepath.Abs(filepath.Join(j.Dir, seriesOf(r.Summary).name(r.TimeMs)))
		}
		return path, err
	})
	if err != nil {
		return r, err
	}

	r.File = path
	j.Logf("wrote %s", path)
	j.prune(seriesOf(r.Summary), filepath.Base(path))
	return r, nil
}

func (j *Job) fill(ctx context.Context, f *os.File, partial bool) (backup.Summary, error) {
	b := &backup.Job{Client: j.Client, Partial: partial}
	s, err := b.Create(ctx, reservingWriter{file: f, space: diskSpace})
	if err != nil {
		return s, err
	}
	if _, err := b.Verify(ctx, io.NewSectionReader(f, 0, s.Bytes)); err != nil {
		return s, fmt.Errorf("read the backup back: %w", err)
	}
	return s, nil
}

// series is a set of files whose names differ only in their time. Each series is pruned by itself, so that neither
// partial backups nor those of a rebuilt, empty cluster displace good ones.
type series struct{ prefix, suffix string }

func seriesOf(s backup.Summary) series {
	extension := ".backup"
	if len(s.Missing) > 0 {
		extension = ".partial" + extension
	}
	return series{
		prefix: url.PathEscape(s.Cluster) + "-",
		suffix: fmt.Sprintf("-%.8s%s", url.PathEscape(s.ClusterID), extension),
	}
}

func (s series) name(timeMs int64) string {
	return s.prefix + time.UnixMilli(timeMs).UTC().Format(timeLayout) + s.suffix
}

func (s series) contains(name string) bool {
	name, hasPrefix := strings.CutPrefix(name, s.prefix)
	name, hasSuffix := strings.CutSuffix(name, s.suffix)
	_, err := time.Parse(timeLayout, name)
	return hasPrefix && hasSuffix && err == nil
}

// prune keeps j.Keep files of a series. The one just written is among them, even if the clock was set back.
func (j *Job) prune(s series, written string) {
	older := j.list(func(e os.DirEntry) bool { return s.contains(e.Name()) && e.Name() != written })
	j.remove(older[:max(0, len(older)+1-j.Keep)])
}

// removeAbandoned deletes the temporary files of jobs that were killed.
func (j *Job) removeAbandoned() {
	j.remove(j.list(func(e os.DirEntry) bool {
		info, err := e.Info()
		return strings.HasPrefix(e.Name(), tempPrefix) && err == nil && time.Since(info.ModTime()) > j.Timeout
	}))
}

// list returns the matching files in the order of their names. A failure to clean up must not stop a backup, so list
// and remove only log their errors.
func (j *Job) list(match func(os.DirEntry) bool) (paths []string) {
	entries, err := os.ReadDir(j.Dir)
	if err != nil {
		j.Logf("warning: %v", err)
	}
	for _, e := range entries {
		if match(e) {
			paths = append(paths, filepath.Join(j.Dir, e.Name()))
		}
	}
	return paths
}

func (j *Job) remove(paths []string) {
	for _, path := range paths {
		if err := os.Remove(path); err != nil {
			j.Logf("warning: %v", err)
		}
	}
}

// reservingWriter fails rather than use its disk's reserve.
type reservingWriter struct {
	file  *os.File
	space func(*os.File) (free, total uint64)
}

func (w reservingWriter) Write(b []byte) (int, error) {
	free, total := w.space(w.file)
	reserve := min(total/6, maxReserve)
	if total > 0 && free < reserve+uint64(len(b)) {
		return 0, fmt.Errorf(
			"the backup would leave less than %d MiB free in %s: delete old backups and lower the setting keep, or add space",
			reserve>>20, filepath.Dir(w.file.Name()))
	}
	return w.file.Write(b)
}
