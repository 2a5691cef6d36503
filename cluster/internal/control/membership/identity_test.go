package membership

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"phonond/cluster/internal/group/storage"
)

func TestDataDirIsBoundToNodeAndRegion(t *testing.T) {
	dir := t.TempDir()
	first, err := startAs(dir, "e1", "east")
	if err != nil {
		t.Fatal(err)
	}
	if first.Node != "e1" || len(first.Mark) != 32 || first.Incarnation != 1 {
		t.Errorf("unexpected first identity %+v", first)
	}
	first.Groups = []string{"east"}
	if err := first.Save(dir); err != nil {
		t.Fatal(err)
	}
	for i, node := range []string{"e1", ""} { // the configuration may omit the id
		id, err := startAs(dir, node, "east")
		if err != nil || id.Node != "e1" || id.Mark != first.Mark || id.Incarnation != uint64(i+2) || len(id.Groups) != 1 {
			t.Errorf("start %d: identity = %+v, %v; want the first one with a higher incarnation", i+2, id, err)
		}
	}
	for _, tc := range []struct{ node, region, want string }{
		{"e2", "east", "a node's id cannot change"},
		{"e1", "west", "a node cannot move between regions"},
	} {
		_, err := startAs(dir, tc.node, tc.region)
		if err == nil || !strings.Contains(err.Error(), tc.want) || !strings.Contains(err.Error(), IdentityFile) {
			t.Errorf("LoadIdentity(%s, %s) = %v, want %q", tc.node, tc.region, err, tc.want)
		}
		if err := CheckIdentity(dir, tc.node, tc.region); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("CheckIdentity(%s, %s) = %v, want %q", tc.node, tc.region, err, tc.want)
		}
	}
	if err := errors.Join(CheckIdentity(dir, "e1", "east"), CheckIdentity(t.TempDir(), "e1", "east")); err != nil {
		t.Errorf("CheckIdentity of a matching and an empty directory = %v, want nil", err)
	}
	if id, err := startAs(dir, "e1", "east"); err != nil || id.Incarnation != 4 {
		t.Errorf("a rejected start raised the incarnation: %+v, %v", id, err)
	}
}

func TestUnnamedNodeGeneratesUniqueID(t *testing.T) {
	a, err := startAs(t.TempDir(), "", "east")
	if err != nil {
		t.Fatal(err)
	}
	b, err := startAs(t.TempDir(), "", "east")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.HasPrefix(a.Node, "east-") || a.Node == b.Node || a.Mark == b.Mark {
		t.Errorf("identities %+v and %+v, want distinct ids that start with the region", a, b)
	}
}

func TestCorruptIdentityFileIsNotOverwritten(t *testing.T) {
	for name, content := range map[string]string{"empty": "", "cut short": `{"node": "e1", "seat`, "zeros": "\x00\x00\x00"} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			file := filepath.Join(dir, IdentityFile)
			if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
			_, err := startAs(dir, "e1", "east")
			if err == nil || !strings.Contains(err.Error(), file) || !strings.Contains(err.Error(), storage.DamageAdvice) {
				t.Errorf("LoadIdentity = %v, want an error with the file name and advice", err)
			}
			if b, _ := os.ReadFile(file); string(b) != content {
				t.Errorf("the damaged file was overwritten with %q", b)
			}
		})
	}
}

// If a value cannot be encoded, the old file stays intact.
func TestWriteJSONKeepsOldFileOnError(t *testing.T) {
	path := filepath.Join(t.TempDir(), "x.json")
	if err := readJSON(path, new([]int)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("readJSON of a missing file = %v, want ErrNotExist", err)
	}
	if err := writeJSON(path, []int{1, 2, 3}); err != nil {
		t.Fatal(err)
	}
	if err := writeJSON(path, make(chan int)); err == nil {
		t.Error("writeJSON of a channel succeeded")
	}
	var got []int
	if err := readJSON(path, &got); err != nil || len(got) != 3 {
		t.Errorf("readJSON = %v, %v; want the old content", got, err)
	}
}

// startAs loads and saves the identity as a starting node does.
func startAs(dir, node, region string) (Identity, error) {
	id, err := LoadIdentity(dir, node, region)
	if err != nil {
		return id, err
	}
	return id, id.Save(dir)
}
