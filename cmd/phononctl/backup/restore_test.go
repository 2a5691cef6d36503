package backup

import (
	"bytes"
	"strings"
	"testing"
	"time"
)

// A backup with a fencing token near the maximum is rejected: the restored cluster could issue no higher ones.
func TestVerifyRejectsFencingTokenTooHighToRestore(t *testing.T) {
	for token, refused := range map[uint64]bool{1: false, 300<<48 + 1: false, 1<<63 - 1: true} {
		var file bytes.Buffer
		out, err := newWriter(&file, Header{})
		if err != nil {
			t.Fatal(err)
		}
		if err := out.jsonPart(partGroup, Group{Group: "a", TimeMs: time.Now().UnixMilli(), Token: token}); err != nil {
			t.Fatal(err)
		}
		if err := out.end(); err != nil {
			t.Fatal(err)
		}
		_, err = new(Job).Verify(t.Context(), &file)
		if got := err != nil && strings.Contains(err.Error(), "is too high"); got != refused {
			t.Errorf("token %d: %v", token, err)
		}
	}
}
