package node

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"phonond/cluster/config"
)

// While another node holds the directory's lock, a temporary file may be one that it is writing.
func TestTemporaryFilesAreRemovedOnlyUnderTheDirectoryLock(t *testing.T) {
	conf := config.Default()
	conf.DataDir, conf.Node, conf.Region = t.TempDir(), "a-1", "a"
	cfg := Config{Config: conf, Log: slog.New(slog.DiscardHandler)}
	running, err := openDataDir(cfg)
	if err != nil {
		t.Fatal(err)
	}
	temporary := filepath.Join(conf.DataDir, "positions.json.tmp")
	if err := os.WriteFile(temporary, []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}

	if _, err := openDataDir(cfg); err == nil {
		t.Fatal("a second node opened the locked directory")
	}
	if _, err := os.Stat(temporary); err != nil {
		t.Fatalf("after a second node tried to start: %v", err)
	}

	running.lock.Close()
	restarted, err := openDataDir(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer restarted.lock.Close()
	if _, err := os.Stat(temporary); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Stat after a restart = %v, want the file removed", err)
	}
}
