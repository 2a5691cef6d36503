package e2e

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"phonond/scripts/harness/proctest"
)

// program is the path of phonond, built once for all tests.
var program string

// TestMain builds phonond. PHONOND_BUILDFLAGS, such as -race, are given to go build.
func TestMain(m *testing.M) { os.Exit(run(m)) }

func run(m *testing.M) int {
	dir, err := os.MkdirTemp("", "phonond-proctest-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	if program, err = proctest.Build(context.Background(), dir, strings.Fields(os.Getenv("PHONOND_BUILDFLAGS"))...); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return m.Run()
}
