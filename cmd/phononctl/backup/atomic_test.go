package backup

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestBackupReplacesOnlyWhatItSupersedes(t *testing.T) {
	file := func(h Header) string {
		var b bytes.Buffer
		w, _ := newWriter(&b, h)
		w.end()
		return b.String()
	}
	without := func(groups ...string) Header {
		h := Header{ClusterID: "one"}
		for _, g := range groups {
			h.Missing = append(h.Missing, Missing{Group: g})
		}
		return h
	}
	complete := without()
	for name, tt := range map[string]struct {
		old     string
		next    Header
		refusal string
	}{
		"complete by complete":    {file(complete), complete, ""},
		"partial by complete":     {file(without("west")), complete, ""},
		"partial by the same":     {file(without("west")), without("west"), ""},
		"complete by partial":     {file(complete), without("west"), "it has group west"},
		"partial by another":      {file(without("west")), without("east"), "it has group east"},
		"by a rebuilt cluster":    {file(complete), Header{ClusterID: "two"}, "another cluster"},
		"by a restored cluster":   {file(complete), Header{ClusterID: "two", OriginID: "one"}, ""},
		"after a partial restore": {file(complete), Header{ClusterID: "two", LineageID: "one"}, "another cluster"},
		"dev by dev":              {file(Header{ClusterID: "one", LineageID: "dev"}), Header{ClusterID: "two", LineageID: "dev"}, ""},
		"empty by partial":        {"", without("west"), ""},
		"text by complete":        {"some text", complete, "unknown"},
		"with users by without":   {file(complete), Header{ClusterID: "one", Warnings: []string{"the backup has no users"}}, "the users"},
		"text by partial":         {"some text", without("west"), "unknown"},
		"gzip":                    {"\x1f\x8b\x08\x00\x00", complete, "compressed"},
		"RDB":                     {"REDIS0010", complete, "RDB"},
		"newer format":            {magic + "\x63", complete, "format 99"},
	} {
		path := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(path, []byte(tt.old), 0o600); err != nil {
			t.Fatal(err)
		}
		err := CheckOverwrite(path, tt.next)
		if (err == nil) != (tt.refusal == "") || err != nil && !strings.Contains(err.Error(), tt.refusal) {
			t.Errorf("%s: got %v, want %q", name, err, tt.refusal)
		}
	}
}

func TestBackupOfAPredecessorIsKeptUnderAnotherName(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	var b bytes.Buffer
	w, _ := newWriter(&b, Header{ClusterID: "one", TimeMs: 7})
	w.end()
	if err := os.WriteFile(path, b.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	if kept, err := KeepPredecessor(path, Header{ClusterID: "one"}); kept != "" || err != nil {
		t.Errorf("the cluster's own backup was kept as %q, %v", kept, err)
	}
	kept, err := KeepPredecessor(path, Header{ClusterID: "two", OriginID: "one"})
	if got, _ := os.ReadFile(kept); err != nil || !strings.HasSuffix(kept, "file.7") || !bytes.Equal(got, b.Bytes()) {
		t.Errorf("the backup was kept as %q with %d bytes, %v", kept, len(got), err)
	}
}
