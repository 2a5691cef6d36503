package config

import (
	"strings"
	"testing"
)

func TestMaxMemoryFollowsAvailableMemoryUnlessSet(t *testing.T) {
	for _, tt := range []struct {
		flags, environ []string
		available      int64
		want           Size
	}{
		{available: 1000 << 20, want: 600 << 20},
		{available: 1 << 30, want: 614 << 20},
		{available: 1000, want: 1 << 20},
		{available: 0, want: 0},
		{flags: []string{"--max-memory=0"}, available: 1 << 30, want: 0},
		{flags: []string{"--max-memory=2gb"}, available: 1 << 30, want: 2 << 30},
		{environ: []string{"PHONOND_MAX_MEMORY=0"}, available: 1 << 30, want: 0},
		{
			flags: []string{"--max-memory=Auto"}, environ: []string{"PHONOND_MAX_MEMORY=2gb"},
			available: 1000 << 20, want: 600 << 20,
		},
	} {
		c, err := Load(append(tt.flags, "--data-dir="+t.TempDir(), "--region=eu", "--regions=eu=127.0.0.1"), tt.environ)
		if err != nil {
			t.Fatal(err)
		}
		if c.FitMemory(tt.available); c.MaxMemory != tt.want {
			t.Errorf("%+v: max_memory is %v", tt, c.MaxMemory)
		}
	}
}

func TestMaxBuffersFollowMaxMemoryUnlessSet(t *testing.T) {
	for flags, want := range map[string]Size{
		"--max-memory=0":                           128 << 20,
		"--max-memory=10mb":                        64 << 20,
		"--max-memory=200mb":                       100 << 20,
		"--max-memory=auto":                        128 << 20,
		"--max-memory=10mb --resp-max-buffers=1gb": 1 << 30,
		"--max-memory=10mb --resp-max-buffers=0":   0,
	} {
		c, err := Load(append(strings.Fields(flags), "--data-dir="+t.TempDir(), "--region=eu", "--regions=eu=127.0.0.1"), nil)
		if err != nil {
			t.Fatal(err)
		}
		if c.FitMemory(800 << 20); c.MaxBuffers() != want {
			t.Errorf("%s: the limit is %v, want %v", flags, c.MaxBuffers(), want)
		}
	}
}
