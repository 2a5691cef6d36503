package clocksync

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Warnings describes the skewed node clocks and group times for operators. The keys name what is skewed.
func (f *Comparison) Warnings() map[string]string {
	warnings := map[string]string{}
	for _, c := range f.Clocks {
		if c.Wrong && f.Agreed {
			warnings["the clock of node "+c.Node] = fmt.Sprintf("node %s: its clock is %s the majority of nodes; synchronize it with NTP",
				c.Node, ahead(c.Ahead))
		} else if c.Wrong {
			warnings["the clocks of the nodes"] = "node clocks disagree and there is no majority: " +
				describeSkew(f.Clocks) + "; synchronize them with NTP"
		}
	}
	for _, g := range f.Groups {
		subject := "the time of group " + g.Name
		switch {
		case !g.Wrong:
		case g.Ahead > 0:
			warnings[subject] = fmt.Sprintf("group %s: its wall time is %s the majority of nodes; to preview a correction, run phononctl clock set --dry-run",
				g.Name, ahead(g.Ahead))
		default:
			warnings[subject] = fmt.Sprintf("group %s: its wall time is %s the majority of nodes; it will be stepped forward automatically",
				g.Name, ahead(g.Ahead))
		}
	}
	return warnings
}

// describeSkew describes clocks relative to the earliest one, for when there is no majority.
func describeSkew(list []Clock) string {
	list = slices.DeleteFunc(slices.Clone(list), func(c Clock) bool { return !c.Known })
	slices.SortFunc(list, func(a, b Clock) int { return cmp.Compare(a.Ahead, b.Ahead) })
	var texts []string
	for _, c := range list[1:] {
		texts = append(texts, fmt.Sprintf("%s is %s %s", c.Node, ahead(c.Ahead-list[0].Ahead), list[0].Node))
	}
	return strings.Join(texts, ", ")
}

// ahead describes a difference, such as "1h0m0.2s behind".
func ahead(d time.Duration) string {
	size := d.Abs().Round(MaxSkew / 5).String()
	if d < 0 {
		return size + " behind"
	}
	return size + " ahead of"
}
