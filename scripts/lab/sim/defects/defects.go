// Package defects lists bugs that are deliberately planted in the product, to verify that the simulation and
// the chaos test detect them (mutation testing). Its test checks that the edits still apply and type-check; the
// test in package planted builds and runs them. It never modifies a source file.
package defects

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// Defect is a mutation of one source file, applied through a build overlay.
type Defect struct {
	Name string
	What string
	File string // relative to the repository root
	// Edits are applied in order.
	Edits    []Edit
	MaxSeeds int // the maximum number of seeds needed to detect it
	// Faults restricts the fault kinds; "" allows all. Some defects would otherwise take many more seeds.
	Faults string
	// Workload restricts the run to one workload; "" runs all.
	Workload string
	// Sign is a regular expression that the first violation must match, so that a false alarm does not count as
	// a detection.
	Sign string
	// Chaos holds the flags of the chaos test, for defects that virtual time cannot expose. MaxSeeds is then 0.
	Chaos []string
}

// Edit replaces text that occurs exactly once in the file.
type Edit struct{ old, new string }

// Plant returns the absolute path of the defect's file and its content with the edits applied. top is the
// repository root.
func (d Defect) Plant(top string) (file, text string, err error) {
	if file, err = filepath.Abs(filepath.Join(top, filepath.FromSlash(d.File))); err != nil {
		return "", "", err
	}
	source, err := os.ReadFile(file)
	if err != nil {
		return "", "", err
	}
	text = string(source)
	for _, e := range d.Edits {
		if n := strings.Count(text, e.old); n != 1 {
			return "", "", fmt.Errorf("defect %s: %s has %d occurrences of %q, want 1; update the defect to match the code", d.Name, d.File, n, e.old)
		}
		text = strings.Replace(text, e.old, e.new, 1)
	}
	return file, text, nil
}
