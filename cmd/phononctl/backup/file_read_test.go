package backup

import (
	"bytes"
	"errors"
	"io"
	"testing"
	"testing/iotest"
)

// A full TMPDIR, for example, must not be blamed on the backup.
func TestReadErrorIsNotReportedAsCorruption(t *testing.T) {
	var file bytes.Buffer
	w, err := newWriter(&file, Header{})
	if err := errors.Join(err, w.end()); err != nil {
		t.Fatal(err)
	}
	failed := errors.New("read failed")
	for n := range file.Len() + 1 {
		in := io.MultiReader(bytes.NewReader(file.Bytes()[:n]), iotest.ErrReader(failed))
		if err := Read(in, nil, nil); !errors.Is(err, failed) {
			t.Errorf("after %d bytes: %v", n, err)
		}
	}
}
