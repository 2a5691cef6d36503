package main

import (
	"os"
	"path/filepath"
	"phonond/cmd/release"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/scripts/harness/virtualtime"
)

func TestCutHiddenFlagRemovesFlagAndValue(t *testing.T) {
	for _, test := range []struct {
		args, rest []string
		file       string
	}{
		{[]string{"--config", "f"}, []string{"--config", "f"}, ""},
		{[]string{"--config", "f", "--cpuprofile", "p", "--node", "n"}, []string{"--config", "f", "--node", "n"}, "p"},
		{[]string{"--cpuprofile=p", "--config=f"}, []string{"--config=f"}, "p"},
		{[]string{"-cpuprofile", "p"}, nil, "p"},
	} {
		rest, file := cutHiddenFlag(test.args, "cpuprofile")
		if !slices.Equal(rest, test.rest) || file != test.file {
			t.Errorf("cutHiddenFlag(%q) = %q, %q", test.args, rest, file)
		}
	}
}

func TestCPUProfileIsWrittenToFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "cpu.pprof")
	stop, err := profile(file)
	if err != nil {
		t.Fatal(err)
	}
	if err := stop(); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(file); err != nil || info.Size() == 0 {
		t.Errorf("%v, %v", info, err)
	}
	if _, err := profile(filepath.Join(file, "below a file")); err == nil {
		t.Error("profile succeeded with an invalid path")
	}
}

func TestWallFileFlagShiftsWallClock(t *testing.T) {
	file := filepath.Join(t.TempDir(), "wall")
	virtualtime.Test(t, func(t *testing.T) {
		clock := wall(file)
		for _, step := range []struct {
			text string
			want time.Duration
		}{
			{"", 0}, // the file does not exist
			{"+1h\n", time.Hour},
			{"-90m", -90 * time.Minute},
			{"nonsense", -90 * time.Minute},
			{"0s", 0},
		} {
			if step.text != "" {
				if err := os.WriteFile(file, []byte(step.text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(wallFileInterval)
			if off := time.Until(clock()); off != step.want {
				t.Errorf("%q: the clock is off by %v, not %v", step.text, off, step.want)
			}
		}
	})
	if off := time.Until(wall("")()); off > time.Second || off < -time.Second {
		t.Errorf("without a file the clock is off by %v", off)
	}
}

func TestVersionCommandPrintsVersion(t *testing.T) {
	for _, flag := range []string{"version", "--version"} {
		var out strings.Builder
		if code := run(t.Context(), []string{flag}, nil, &out, &out); code != 0 ||
			out.String() != "phonond "+release.Version("")+"\n" {
			t.Errorf("phonond %s: exit code %d, output %q", flag, code, out.String())
		}
	}
}
