//go:build unix

package merging

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"text/tabwriter"
)

// report prints each failed experiment, and totals the verdicts by client and fault.
type report struct {
	traces string // directory for the traces of failed experiments, created on demand

	mu                  sync.Mutex
	rows                map[string][]int
	experiments, failed int
}

// traceTail is how many lines of the first trace are printed, because a CI run keeps only its log.
const traceTail = 100

func (r *report) add(client, fault, point string, c *experiment, v verdict, injected int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	failed := 0
	if err := v.err(); err != nil {
		failed = 1
		name := strings.TrimSuffix(client+"/"+fault+"/"+point, "/")
		fmt.Printf("FAIL %s: %v\n", name, err)
		if r.failed == 0 {
			fmt.Println(strings.Join(c.trace[max(0, len(c.trace)-traceTail):], "\n"))
		}
		if err := r.save(name, c.trace); err != nil {
			fmt.Println("save the trace:", err)
		}
	}
	r.experiments++
	r.failed += failed
	counts := []int{1, failed, injected, v.events, v.unsent}
	for _, list := range v.violations() {
		counts = append(counts, len(list))
	}
	if r.rows == nil {
		r.rows = map[string][]int{}
	}
	for _, row := range []string{client + "\t" + fault, "total\t"} {
		if r.rows[row] == nil {
			r.rows[row] = make([]int, len(counts))
		}
		for i, n := range counts {
			r.rows[row][i] += n
		}
	}
}

func (r *report) save(name string, trace []string) (err error) {
	if r.traces == "" {
		r.traces, err = os.MkdirTemp("", "phonond-updates-traces-")
		if err != nil {
			return err
		}
	}
	return os.WriteFile(filepath.Join(r.traces, strings.ReplaceAll(name, "/", "_")), []byte(strings.Join(trace, "\n")+"\n"), 0o600)
}

// print prints the table, and returns an error if an experiment has failed.
func (r *report) print() error {
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintf(table, "client\tfault\truns\tfailed\tfaults\tevents\tunsent\t%s\t\n", strings.Join(violationKinds, "\t"))
	for _, row := range slices.Sorted(maps.Keys(r.rows)) {
		fmt.Fprint(table, row, "\t")
		for _, n := range r.rows[row] {
			fmt.Fprint(table, n, "\t")
		}
		fmt.Fprintln(table)
	}
	table.Flush()
	if r.failed > 0 {
		return fmt.Errorf("%d of %d experiments failed; their traces are in %s", r.failed, r.experiments, r.traces)
	}
	return nil
}
