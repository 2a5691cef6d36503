package console

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"phonond/client/admin"
	"phonond/cluster/status"
)

// figure is a key figure of the front page.
type figure struct {
	Label, Link string
	Value       string
	Note        string // qualifies Value, or says why it is empty
	Line, Area  string // SVG paths of the last hour, in a box of sparkWidth by sparkHeight
}

const sparkWidth, sparkHeight, sparkPoints = 120, 32, 60

// Figures returns the key figures. Rates are the nodes' latest samples. Counts are exact, and unknown unless every
// group has replied.
func (o overview) Figures() []figure {
	lines := timelineOf(o.History.value, 3600)
	// sampled makes a figure from the nodes' latest samples of the metric what. idle is the note for a metric without a
	// current sample. Memory is always sampled, so if that series is empty too, sampling has not begun.
	sampled := func(label, what, idle string, combine func(a, b int64) int64, format func(int64) string) figure {
		values := lines.combined(what, combine)
		f := newFigure(label, "/hour", values)
		switch v, ok := lines.latest(what, combine); {
		case o.History.Err != nil:
			f.Note = unknownNote(o.History.Err)
		case ok:
			f.Value = format(v)
			if up := len(o.nodesIn(status.NodeUp)); up < len(o.Members) {
				f.Note = fmt.Sprintf("%d of %d nodes", up, len(o.Members))
			}
		case len(values) == 0 && len(lines.combined("memory", largest)) == 0:
			f.Note = "No samples yet"
		default:
			f.Note = idle
		}
		return f
	}

	// counted makes a figure from the current statistics, summed over all databases. Only its sparkline comes from the
	// samples. A nil function selects the number of sessions, which belong to no database.
	counted := func(label, link, what string, of func(admin.DatabaseStats) int64) figure {
		f := newFigure(label, link, lines.total(what, o.Groups, sum))
		if o.Stats.Err != nil {
			f.Note = unknownNote(o.Stats.Err)
			return f
		}
		n := o.Stats.value.Sessions
		if of != nil {
			n = o.total(of, sum)
		}
		f.Value = count(n)
		if of != nil && o.Places.Err == nil && o.Places.value.MovedPercent != 100 { // keys in transit count twice
			f.Note = "or fewer"
		}
		return f
	}

	// oldest is like counted for an age in ms, and shows the highest of all databases.
	oldest := func(label, what string, of func(admin.DatabaseStats) int64) figure {
		f := newFigure(label, "/records", lines.total(what, o.Groups, largest))
		switch ms := o.total(of, largest); {
		case o.Stats.Err != nil:
			f.Note = unknownNote(o.Stats.Err)
		case ms == 0 && o.total(completions, sum) > 0: // their clients do not have the cluster track ages
			f.Note = "Age not tracked"
		default:
			f.Value = millis(ms)
		}
		return f
	}

	held := counted("Locks held", "/locks?by=held", "locks", func(d admin.DatabaseStats) int64 { return d.Locks })
	held.Note = cmp.Or(held.Note, "native or *.lock")
	mirror := newFigure("Mirror lag", "/hour", lines.combined("mirror-lag", largest))
	mirror.Value, mirror.Note = o.mirrorLag()
	all := []figure{
		sampled("Commands per second", "commands", "Unknown", sum, func(n int64) string { return count(n) }),
		sampled("Latency p99", "command-p99", "No commands", largest, micros),
		held,
		counted("Waiters", "/locks?by=wanted", "lock-waiters", func(d admin.DatabaseStats) int64 { return d.Waiters }),
		counted("Sessions", "/sessions", "sessions", nil),
		mirror,
	}
	if !o.UsesRecords() {
		return all
	}
	return append(all,
		counted("References", "/references", "references", func(d admin.DatabaseStats) int64 { return d.References }),
		counted("Pending completions", "/references", "completions", completions),
		oldest("Oldest unstored record", "oldest-record", func(d admin.DatabaseStats) int64 {
			return d.OldestRecordMs
		}),
		oldest("Oldest completion", "oldest-completion", func(d admin.DatabaseStats) int64 {
			return d.OldestCompletionMs
		}),
		counted("Failing resources", recordsLink(failingView, ""), "failing", func(d admin.DatabaseStats) int64 {
			return d.Failing
		}),
		counted("Dead letters", recordsLink(admin.RecordDead, ""), "dead-letters", deadLetters),
	)
}

// UsesRecords reports whether the cluster has references or records, or has had any in the last hour.
func (o overview) UsesRecords() bool {
	lines := timelineOf(o.History.value, 3600)
	for _, what := range []string{"references", "completions", "oldest-record", "dead-letters"} {
		if slices.ContainsFunc(lines.total(what, o.Groups, largest), func(n int64) bool { return n > 0 }) {
			return true
		}
	}
	return slices.ContainsFunc(o.Stats.value.Databases, func(d admin.DatabaseStats) bool {
		return max(d.References, d.Completions, d.OldestRecordMs, d.DeadLetters) > 0
	})
}

func completions(d admin.DatabaseStats) int64 { return d.Completions }
func deadLetters(d admin.DatabaseStats) int64 { return d.DeadLetters }

// total combines a value of all databases.
func (o overview) total(of func(admin.DatabaseStats) int64, combine func(a, b int64) int64) (n int64) {
	for _, d := range o.Stats.value.Databases {
		n = combine(n, of(d))
	}
	return n
}

func unknownNote(err error) string {
	if denied(err) {
		return "No permission"
	}
	return "Unknown"
}

// mirrorLag returns the highest lag of all mirrors, or else why there is none.
func (o overview) mirrorLag() (value, note string) {
	mirrors := o.Mirrors.value
	switch {
	case o.Mirrors.Err != nil:
		return "", unknownNote(o.Mirrors.Err)
	case len(mirrors) == 0:
		return "", "No mirror"
	case slices.ContainsFunc(mirrors, func(m admin.MirrorStatus) bool { return m.State == "unknown" }):
		return "", "Unknown"
	}
	lag := int64(0)
	for _, m := range mirrors {
		lag = max(lag, m.LagMs)
	}
	return millis(lag), ""
}

// newFigure draws a sparkline from zero to the peak. Each point is the peak of its samples, and missing samples
// leave a gap.
func newFigure(label, link string, values []int64) figure {
	f := figure{Label: label, Link: link}
	var points []int64
	for chunk := range slices.Chunk(values, len(values)/(sparkPoints+1)+1) {
		points = append(points, slices.Max(chunk))
	}
	if len(points) < 2 {
		return f
	}

	// In SVG, y grows downward. Each run of points without a gap is one subpath: M starts it, and L draws to the next
	// point. The area also starts at the bottom edge, returns there with V, and is closed by Z.
	peak := float64(max(slices.Max(points), 1))
	var line, area strings.Builder
	for i, v := range points {
		if v < 0 {
			continue
		}
		x := float64(i*sparkWidth) / float64(len(points)-1)
		y := (sparkHeight - 1) - float64(v)/peak*sparkHeight*0.7
		if i == 0 || points[i-1] < 0 {
			fmt.Fprintf(&line, "M%.1f %.1f", x, y)
			fmt.Fprintf(&area, "M%.1f %d", x, sparkHeight)
		}
		fmt.Fprintf(&line, "L%.1f %.1f", x, y)
		fmt.Fprintf(&area, "L%.1f %.1f", x, y)
		if i == len(points)-1 || points[i+1] < 0 {
			fmt.Fprintf(&area, "V%dZ", sparkHeight)
		}
	}
	f.Line, f.Area = line.String(), area.String()
	return f
}
