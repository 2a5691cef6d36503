package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"phonond/scripts/harness/proctest"
)

// TestFirstUsers: a new cluster has the users of its file, whose passwords are nowhere stored in plain text.
func TestFirstUsers(t *testing.T) {
	file := filepath.Join(t.TempDir(), "users.acl")
	must(t, os.WriteFile(file, []byte("\ufeff# the first users\r\nuser default on nopass ~* &* +@all\r\nuser app on >open-sesame ~app:* +@all -@admin\r\n"), 0o600))
	c := startRegions(t, []proctest.Region{{Name: "east", Nodes: 2}}, "--resp-users-file", file)
	for _, node := range c.Nodes() {
		conn := dial(t, node.RESP)
		if v := do(t, conn, "AUTH", "app", "open-sesame"); v.IsError() {
			t.Errorf("%s: %v", node.ID, v)
		}
		if v, err := conn.Do("GET", "other"); err != nil || !strings.HasPrefix(v.Str, "NOPERM ") {
			t.Errorf("%s: app reads the key of others: %v, %v", node.ID, v, err)
		}
		must(t, filepath.WalkDir(node.DataDir, func(path string, d os.DirEntry, err error) error {
			if err != nil || d.IsDir() {
				return err
			}
			content, err := os.ReadFile(path)
			if strings.Contains(string(content), "open-sesame") {
				t.Errorf("%s has the password", path)
			}
			return err
		}))
	}
}
