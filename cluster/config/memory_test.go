package config

import "testing"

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
