package gossip

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

func open(t *testing.T, path string) *AddressBook {
	t.Helper()
	b, err := OpenAddressBook(path, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func at(id, addr string, incarnation uint64) Member {
	return Member{ID: id, Region: "us", ClusterAddr: addr, Incarnation: incarnation}
}

func TestAddressBookPrefersHigherIncarnation(t *testing.T) {
	b := open(t, "")
	for _, step := range []struct {
		learn   Member
		changed bool
		addr    string
	}{
		{at("a", "config:1", 0), true, "config:1"},
		{at("a", "first:1", 5), true, "first:1"},
		{at("a", "config:1", 0), false, "first:1"},
		{at("a", "older:1", 4), false, "first:1"},
		{at("a", "first:1", 5), false, "first:1"},
		{at("a", "moved:1", 5), true, "moved:1"},
		{at("a", "second:1", 6), true, "second:1"},
		{at("a", "not an address", 7), false, "second:1"},
		{Member{ID: "a", Region: "us", ClusterAddr: "second:1", Incarnation: 6, Alive: true}, false, "second:1"},
	} {
		if changed := b.Learn(step.learn); changed != step.changed {
			t.Errorf("Learn(%+v) = %v, want the opposite", step.learn, changed)
		}
		if addr, ok := b.Addr("a"); addr != step.addr || !ok {
			t.Errorf("after Learn(%+v): unexpected Addr = %q, %v", step.learn, addr, ok)
		}
	}
	if addr, ok := b.Addr("b"); ok {
		t.Errorf("Addr of an unknown node = %q, want none", addr)
	}
	b.Learn(Member{ID: "c", Region: "us"})
	if len(b.All()) != 2 {
		t.Errorf("All() = %v, want 2 members", b.All())
	}
	if _, ok := b.Addr("c"); ok {
		t.Error("Addr succeeded for a node without an address")
	}
}

func TestAddressBookPersistsAcrossRestart(t *testing.T) {
	path := filepath.Join(t.TempDir(), "book.json")
	b := open(t, path)
	b.Learn(at("b", "host-b:7379", 2))
	b.Learn(at("a", "host-a:7379", 1))
	want := []Member{at("a", "host-a:7379", 1), at("b", "host-b:7379", 2)}
	if got := open(t, path).All(); !reflect.DeepEqual(got, want) {
		t.Fatalf("reopened address book = %+v, want nodes a and b", got)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("file mode = %v, %v; want 0600", info.Mode(), err)
	}
	if files, _ := os.ReadDir(filepath.Dir(path)); len(files) != 1 {
		t.Errorf("directory holds %v, want only the address book", files)
	}
}

func TestCorruptAddressBookErrorNamesFile(t *testing.T) {
	for name, text := range map[string]string{
		"empty":           "",
		"cut short":       `{"version": 1, "members": [`,
		"another version": `{"version": 2, "members": []}`,
		"bad member":      `{"version": 1, "members": [{"id": "a", "region": "us", "cluster_addr": "nowhere"}]}`,
	} {
		path := filepath.Join(t.TempDir(), "book.json")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := OpenAddressBook(path, slog.New(slog.DiscardHandler)); !errors.Is(err, ErrInvalidAddressBook) || !strings.Contains(err.Error(), path) {
			t.Errorf("%s: OpenAddressBook = %v, want ErrInvalidAddressBook with the path", name, err)
		}
	}
	if _, err := OpenAddressBook(t.TempDir(), slog.New(slog.DiscardHandler)); err == nil || errors.Is(err, ErrInvalidAddressBook) {
		t.Errorf("OpenAddressBook(directory) = %v, want an I/O error", err)
	}
}

func TestUnwritableAddressBookStillWorksInMemory(t *testing.T) {
	var log strings.Builder
	b, err := OpenAddressBook(filepath.Join(t.TempDir(), "no such directory", "book.json"), slog.New(slog.NewTextHandler(&log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	if !b.Learn(at("a", "host:1", 1)) || !strings.Contains(log.String(), "failed to write") {
		t.Errorf("log = %q, want a warning about the failed write", log.String())
	}
	if addr, _ := b.Addr("a"); addr != "host:1" {
		t.Errorf("Addr(a) = %q, want host:1", addr)
	}
}
