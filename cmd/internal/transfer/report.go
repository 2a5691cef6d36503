package transfer

import (
	"slices"
)

// Report is the result of a copy.
type Report struct {
	From      string    `json:"from"`
	To        string    `json:"to"`
	DryRun    bool      `json:"dry_run"`
	Total     int64     `json:"total"`               // number of keys in the databases to copy when the run began
	TookMs    int64     `json:"took_ms"`             // duration of the copy, including earlier runs
	Libraries []Library `json:"libraries,omitempty"` // function libraries in the source
	// Gaps describes missing data that cannot be counted in keys, such as the other shards of a Redis Cluster.
	Gaps []string `json:"gaps,omitempty"`
	// Unanswered has an error for each node of the target that fell silent during a write, and may still apply it.
	Unanswered []string `json:"unanswered,omitempty"`
	// Extra is set by the comparison.
	Extra Extra `json:"extra,omitzero"`
	Tally
}

// Tally counts keys. Only Bytes counts bytes.
type Tally struct {
	Keys     int64  `json:"keys"`     // keys examined
	Copied   int64  `json:"copied"`   // keys written to the target, including earlier runs
	Equal    int64  `json:"equal"`    // keys that the target already had with the same value
	Gone     int64  `json:"gone"`     // keys that expired or were deleted in the source before they were copied
	Excluded int64  `json:"excluded"` // keys filtered out by Options.Match and Options.Exclude
	Bytes    int64  `json:"bytes"`    // approximate size of the copied values
	Skipped  []Keys `json:"skipped"`  // keys not copied, by reason
	// Incomplete counts the keys that are copied without something that the target lacks.
	Incomplete []Keys `json:"incomplete"`

	Checked  int64  `json:"checked"`  // keys examined after the copy
	Compared int64  `json:"compared"` // checked keys whose values were compared
	Differ   []Keys `json:"differ"`   // keys that differ after the copy, by kind of difference
}

// Keys counts the keys with the same reason.
type Keys struct {
	Reason   string   `json:"reason"`
	Keys     int64    `json:"keys"`
	Examples []string `json:"examples"`
}

// ReasonValuesDiffer is the reason in Tally.Differ for keys that both sides have.
const ReasonValuesDiffer = "the values differ"

// maxExamples is the number of keys that are named for each reason.
const maxExamples = 5

func (t *Tally) skip(reason string, db int, key string) {
	t.Skipped = count(t.Skipped, Keys{Reason: reason, Keys: 1, Examples: []string{name(db, key)}})
}

func (t *Tally) skipAll(reason string, db int, keys int64) {
	t.Skipped = count(t.Skipped, Keys{Reason: reason, Keys: keys, Examples: []string{name(db, "*")}})
}

// differences holds the reason in Tally.Differ for each verdict that is a difference.
var differences = map[verdict]string{
	missing:      "the target lacks the key",
	different:    ReasonValuesDiffer,
	differentTTL: "the times to live differ",
}

func (t *Tally) verdict(v verdict, db int, key string) {
	if v != gone {
		t.Compared++
	}
	if text := differences[v]; text != "" {
		t.Differ = count(t.Differ, Keys{Reason: text, Keys: 1, Examples: []string{name(db, key)}})
	}
}

// count adds keys to the entry with the same reason, or appends an entry.
func count(list []Keys, more Keys) []Keys {
	for i, k := range list {
		if k.Reason == more.Reason {
			room := max(maxExamples-len(k.Examples), 0)
			list[i].Keys += more.Keys
			list[i].Examples = append(k.Examples, more.Examples[:min(room, len(more.Examples))]...)
			return list
		}
	}
	more.Examples = slices.Clone(more.Examples)
	return append(list, more)
}

func (t *Tally) add(more Tally) {
	t.Keys += more.Keys
	t.Copied += more.Copied
	t.Equal += more.Equal
	t.Gone += more.Gone
	t.Excluded += more.Excluded
	t.Bytes += more.Bytes
	t.Checked += more.Checked
	t.Compared += more.Compared
	for _, k := range more.Skipped {
		t.Skipped = count(t.Skipped, k)
	}
	for _, k := range more.Incomplete {
		t.Incomplete = count(t.Incomplete, k)
	}
	for _, k := range more.Differ {
		t.Differ = count(t.Differ, k)
	}
}

func (t Tally) clone() (c Tally) {
	c.add(t)
	return c
}

// Progress is the progress of a copy.
type Progress struct {
	Phase       string
	Done, Total int64 // numbers of keys in this phase
}

// Progress returns the current progress. It may be called while the copier runs.
func (c *Copier) Progress() Progress {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := Progress{Phase: c.state.Phase, Done: c.all.Keys, Total: c.total}
	if p.Phase == comparing {
		p.Done = c.all.Checked
	}
	for i := range c.parts {
		p.Done += c.parts[i].Load()
	}
	return p
}
