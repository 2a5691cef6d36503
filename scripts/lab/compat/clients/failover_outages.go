package clients

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

// outage is what one fault cost one library.
type outage struct {
	library, fault string
	took, limit    time.Duration
	errors         int
}

type outages []outage

// addPauses adds each client's longest pause since a fault began.
func (list *outages) addPauses(f masterFault, clients counters, began time.Time) {
	for _, c := range clients {
		pause, errs := c.history().LongestPause(began)
		*list = append(*list, outage{
			library: c.name,
			fault:   f.name,
			took:    pause,
			limit:   f.limit + c.allowance[f.name],
			errors:  errs,
		})
	}
}

// addRecovery waits until the clients work steadily after a fault, and adds the time that each took. The longest
// pause would not do: a client that fails every other read has none.
func (list *outages) addRecovery(ctx context.Context, fault string, clients counters, began time.Time) error {
	if err := clients.awaitSteady(ctx, began); err != nil {
		return fmt.Errorf("%s: %w", fault, err)
	}
	for _, c := range clients {
		h := c.history()
		steady, _ := h.SteadyFrom(began)
		_, errs := h.LongestPause(began)
		*list = append(*list, outage{
			library: c.name,
			fault:   fault,
			took:    steady.Sub(began),
			limit:   clusterLimit,
			errors:  errs,
		})
	}
	return nil
}

func (list *outages) withinLimits() error {
	var errs []error
	for _, o := range *list {
		if o.took >= o.limit {
			errs = append(errs, fmt.Errorf("%s, %s: interrupted for %v, want less than %v",
				o.library, o.fault, o.took.Round(time.Millisecond), o.limit))
		}
	}
	return errors.Join(errs...)
}

// print prints a table with a row for each library, and a column for each fault.
func (list *outages) print() {
	var libraries, faults []string
	cells := map[[2]string][]string{}
	for _, o := range *list {
		if !slices.Contains(libraries, o.library) {
			libraries = append(libraries, o.library)
		}
		if !slices.Contains(faults, o.fault) {
			faults = append(faults, o.fault)
		}
		at := [2]string{o.library, o.fault}
		cells[at] = append(cells[at], fmt.Sprintf("%.1f (%d)", o.took.Seconds(), o.errors))
	}
	w := tabwriter.NewWriter(os.Stdout, 0, 0, 4, ' ', 0)
	fmt.Fprintf(w, "seconds (errors)\t%s\n", strings.Join(faults, "\t"))
	for _, library := range libraries {
		fmt.Fprint(w, library)
		for _, fault := range faults {
			fmt.Fprint(w, "\t", strings.Join(cells[[2]string{library, fault}], ", "))
		}
		fmt.Fprintln(w)
	}
	w.Flush()
}
