// Package defects has mistakes that are made in the product on purpose, to see whether the simulation and the torture find them. The
// test beside it checks that they still fit the code; those in scripts/lab/sim/planted compile them.
package defects

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// Defect is a change of the product's source, which the compiler sees instead of the original.
type Defect struct {
	Name string
	What string
	File string // from the top of the module
	// Edits are made in this order.
	Edits []Edit
	Most  int // how many seeds may be needed to find it
	// Faults are the only kinds of faults in the runs, "" for all. With all, it would take many more runs to find some defects.
	Faults string
	// Workload is the only workload in the runs, "" for all.
	Workload string
	// Sign is a regular expression for the first violation. Without it, any false alarm would count
	// as found.
	Sign string
	// Torture has the flags of the torture program, for defects that virtual time cannot show. Most
	// is 0 then.
	Torture []string
}

// Edit replaces a text that occurs once in the file.
type Edit struct{ old, new string }

// Plant returns the path of the file that the defect changes, and the text of the file with the defect. top is the directory of the
// module.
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
			return "", "", fmt.Errorf("%s: %s has the text %d times, not once: %q. Change the defect as the code has changed", d.Name, d.File, n, e.old)
		}
		text = strings.Replace(text, e.old, e.new, 1)
	}
	return file, text, nil
}
