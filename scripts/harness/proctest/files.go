package proctest

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"strings"
)

// DescribeFiles returns a line with the path, mode and checksum of everything below dir.
func DescribeFiles(dir string) (string, error) {
	var b strings.Builder
	tree := os.DirFS(dir)
	err := fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		var content []byte
		if !entry.IsDir() {
			content, err = fs.ReadFile(tree, name)
		}
		fmt.Fprintf(&b, "%s %v %.8x\n", name, info.Mode(), sha256.Sum256(content))
		return err
	})
	return b.String(), err
}
