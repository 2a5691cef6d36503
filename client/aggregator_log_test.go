package client_test

import (
	"bytes"
	"compress/gzip"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/client"
)

// logStep is a step of a case in testdata/logs.json, which explains it.
type logStep struct {
	Do, File, To, Text, Hex, Source, Error string
	Stop                                   int
	Lines                                  [][3]any
	Names                                  []string
}

func TestReadLogGivesTheSourcesAndPositionsThatPythonDoes(t *testing.T) {
	var table struct {
		Cases []struct {
			Name  string
			Steps []logStep
		}
	}
	decoder := json.NewDecoder(bytes.NewReader(must(os.ReadFile("testdata/logs.json"))))
	decoder.UseNumber()
	check(decoder.Decode(&table))
	c := clientWith(t, client.Config{})
	for _, each := range table.Cases {
		t.Run(each.Name, func(t *testing.T) {
			name, directory := rand.Text(), t.TempDir()
			for _, step := range each.Steps {
				step.run(t, c, name, directory)
			}
		})
	}
}

func (s logStep) run(t *testing.T, c *client.Client, name, directory string) {
	path, to := filepath.Join(directory, s.File), filepath.Join(directory, s.To)
	content := append([]byte(s.Text), must(hex.DecodeString(s.Hex))...)
	switch s.Do {
	case "write":
		check(os.WriteFile(path, content, 0o600))
	case "append":
		check(os.WriteFile(path, append(must(os.ReadFile(path)), content...), 0o600))
	case "rename":
		check(os.Rename(path, to))
		awaitFileClock(t)
	case "copy":
		check(os.WriteFile(to, must(os.ReadFile(path)), 0o600))
	case "link":
		check(os.Symlink(s.To, path))
	case "gzip":
		var compressed bytes.Buffer
		z := gzip.NewWriter(&compressed)
		must(z.Write(must(os.ReadFile(path))))
		check(z.Close())
		check(os.WriteFile(path+".gz", compressed.Bytes(), 0o600))
		check(os.Chtimes(path+".gz", time.Time{}, must(os.Stat(path)).ModTime()))
		check(os.Remove(path))
	case "remove":
		check(os.Remove(path))
	case "forget":
		check(c.Redis().Do(t.Context(), "AGG.FORGET", name, s.Source).Err())
	case "add":
		views := must(client.NewAggregator(t.Context(), c, name, client.AggregatorOptions[string, visit]{}))
		check(views.AddManyFrom(t.Context(), s.Source, client.Offset(0)))
		check(views.Close(t.Context()))
	case "sources":
		var names []string
		for _, source := range must(c.Redis().Do(t.Context(), "AGG.SOURCES", name).Slice()) {
			names = append(names, source.([]any)[0].(string))
		}
		if !slices.Equal(names, s.Names) {
			t.Fatalf("sources = %q, want %q", names, s.Names)
		}
	case "collect":
		if lines := collectLogs(t, c, name, path, to); !slices.Equal(lines, s.Lines) {
			t.Fatalf("ReadLog(%s) and ReadLog(%s) = %q, want %q", s.File, s.To, lines, s.Lines)
		}
	default:
		lines, err := countLog(t, c, name, path, s.Stop)
		want := map[string]error{"config": client.ErrConfig, "missing": fs.ErrNotExist}[s.Error]
		if !errors.Is(err, want) || !slices.Equal(lines, s.Lines) {
			t.Fatalf("ReadLog(%s) = %q, %v; want %q, %v", s.File, lines, err, s.Lines, want)
		}
	}
}

// countLog runs a program that adds nothing for comments. It returns the lines as the table spells them.
func countLog(t *testing.T, c *client.Client, name, path string, stop int) (lines [][3]any, _ error) {
	ctx := t.Context()
	views := must(client.NewAggregator(ctx, c, name, client.AggregatorOptions[string, visit]{}))
	defer func() { check(views.Close(ctx)) }()
	for line, err := range views.ReadLog(ctx, path) {
		if err != nil {
			return lines, err
		}
		if !strings.HasPrefix(line.Text, "#") {
			check(views.AddFrom(ctx, line.Source, line.Position, line.Text, visit{N: 1}))
		}
		if lines = append(lines, [3]any{line.Text, line.Source, json.Number(line.Position.String())}); len(lines) == stop {
			break
		}
	}
	return lines, nil
}

// collectLogs is like countLog, but adds no line before it has read all logs.
func collectLogs(t *testing.T, c *client.Client, name string, paths ...string) (lines [][3]any) {
	ctx := t.Context()
	views := must(client.NewAggregator(ctx, c, name, client.AggregatorOptions[string, visit]{}))
	var collected []client.LogLine
	for _, path := range paths {
		for line, err := range views.ReadLog(ctx, path) {
			collected = append(collected, must(line, err))
		}
	}
	for _, line := range collected {
		if !strings.HasPrefix(line.Text, "#") {
			check(views.AddFrom(ctx, line.Source, line.Position, line.Text, visit{N: 1}))
		}
		lines = append(lines, [3]any{line.Text, line.Source, json.Number(line.Position.String())})
	}
	check(views.Close(ctx))
	return lines
}

func TestReadLogReadsALongLineOrRefusesItByName(t *testing.T) {
	path := filepath.Join(t.TempDir(), "access.log")
	text := fmt.Sprintf("/a\n%s\n%s\n", strings.Repeat("#", 1_000_000), strings.Repeat("y", 16<<20))
	check(os.WriteFile(path, []byte(text), 0o600))
	lines, err := countLog(t, clientWith(t, client.Config{}), rand.Text(), path, 0)
	if len(lines) != 2 || !errors.Is(err, client.ErrRecord) || !strings.Contains(err.Error(), "byte 1000004 of") {
		t.Errorf("ReadLog = %d lines, %v", len(lines), err)
	}
}

// awaitFileClock returns when the file system's coarse clock has advanced.
func awaitFileClock(t *testing.T) {
	probe := filepath.Join(t.TempDir(), "probe")
	written := func() time.Time {
		check(os.WriteFile(probe, []byte{0}, 0o600))
		return must(os.Stat(probe)).ModTime()
	}
	for first := written(); !written().After(first); {
		time.Sleep(time.Millisecond)
	}
}
