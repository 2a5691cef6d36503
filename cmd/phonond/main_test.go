package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"phonond/cmd/release"
	"phonond/scripts/harness/virtualtime"
)

func TestInvalidCommandLineFailsWithoutEchoingSecrets(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, tt := range []struct {
		args string
		code int
		text string
	}{
		{"serve", 2, `unknown command "serve"`},
		{"help nosuch", 2, `unknown command "nosuch"`},
		{"--config f", 2, "unknown flag: --config"},
		{"server --resp-pasword=secret", exitPermanent, "unknown flag: --resp-pasword"},
		{"server -resp-password=secret", exitPermanent, "-resp-password"},
		{"server -resp-password secret", exitPermanent, "-resp-password"},
		{"server ---resp-password=secret", exitPermanent, "bad flag syntax"},
		{"server -http-listen=off", exitPermanent, "unknown shorthand flag"},
		{"server --config", exitPermanent, "needs an argument"},
		{"server file", exitPermanent, `"file" is not a flag`},
		{"config", 2, `"check"`},
		{"config chek", 2, `"check"`},
		{"config check --lisen x", 1, "unknown flag: --lisen"},
		{"config check --cluster-relay false --finish-upgrade", 1, "region: is not set"},
		{"dev --port x", 2, "--port"},
		{"init --set", 2, "needs an argument"},
		{"cert", 2, "no nodes given"},
		{"install", 2, "one node directory"},
	} {
		var stdout, stderr strings.Builder
		code := run(t.Context(), strings.Fields(tt.args), nil, &stdout, &stderr)
		if text := stderr.String(); code != tt.code || stdout.Len() > 0 || !strings.Contains(text, tt.text) ||
			strings.Contains(text, "secret") {
			t.Errorf("%s: exit code %d, want %d and %q\n%s%s", tt.args, code, tt.code, tt.text, &stdout, text)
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
