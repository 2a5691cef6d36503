package admin

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/route"
	"phonond/fsm/system"
)

// locality records which regions use which keys.
type locality struct {
	state *system.State
	// calls counts commands by owning group, and samples counts sampled commands by key prefix. The inner maps
	// are keyed by the client's region.
	calls, samples map[string]map[string]int64
	written        map[string]map[string]int64 // like samples, but counts only writes
	localReads     map[string]usage            // counters of the reads served by local replicas, by region
}

// usage holds the traffic counters of one node's clients.
type usage struct {
	route.Usage
	NearReads int64         `json:"near_reads,omitempty"`
	NearAges  time.Duration `json:"near_ages,omitempty"` // total staleness of the local reads counted in NearReads
	// Everywhere counts local reads of keys that are placed "everywhere" (readable in all regions).
	Everywhere int64 `json:"everywhere,omitempty"`
}

func (c *Commands) usage() usage {
	u := usage{Usage: c.Router.Get().Usage()}
	u.NearReads, u.NearAges = c.LocalReads.Answered()
	u.Everywhere = c.LocalReads.AnsweredLatest()
	return u
}

// locality collects the traffic of all nodes, without the prefixes that v may not read.
func (c *Commands) locality(v viewer) locality {
	l := locality{
		state:      c.State.Load(),
		calls:      map[string]map[string]int64{},
		samples:    map[string]map[string]int64{},
		written:    map[string]map[string]int64{},
		localReads: map[string]usage{},
	}

	add := func(to map[string]map[string]int64, counts map[string]int64, region string) {
		for name, count := range counts {
			if to[name] == nil {
				to[name] = map[string]int64{}
			}
			to[name][region] += count
		}
	}

	for id, u := range rpc.CallAllJSON[usage](c.Peers, "usage", nil) {
		if node := l.state.Node(id); node != nil {
			add(l.calls, u.Groups, node.Region)
			add(l.samples, u.Prefixes, node.Region)
			add(l.written, u.Written, node.Region)
			near := l.localReads[node.Region]
			near.NearReads += u.NearReads
			near.NearAges += u.NearAges
			near.Everywhere += u.Everywhere
			l.localReads[node.Region] = near
		}
	}
	maps.DeleteFunc(l.samples, func(prefix string, _ map[string]int64) bool { return !v.MayRead(prefix) })
	return l
}

// meanStaleness returns the mean staleness of a region's local reads, or "" if there were none.
func (l *locality) meanStaleness(region string) string {
	if n := l.localReads[region]; n.NearReads > 0 {
		return (n.NearAges / time.Duration(n.NearReads)).Round(time.Millisecond).String()
	}
	return ""
}

// remoteShare returns the percentage of a group's commands that come from outside its home region, or "" if it
// had no commands.
func (l *locality) remoteShare(group string) string {
	all, near := int64(0), int64(0)
	for region, count := range l.calls[group] {
		all += count
		if region == l.state.Group(group).Home {
			near = count
		}
	}
	if all == 0 {
		return ""
	}
	return fmt.Sprint(100*(all-near)/all, "%")
}

const (
	// A placement rule is suggested for a prefix with at least minSamples samples, of which at least
	// minLocalPercent came from one region.
	minSamples      = 20
	minLocalPercent = 80
	maxSuggestions  = 10 // most prefixes suggested per region
	// The placement "everywhere" is suggested for a prefix whose reads from other regions outnumber its writes
	// by this factor.
	readsPerWrite = 20
)

// suggestedPrefixes returns the key prefixes that are used mostly from region but are stored in another region.
func (l *locality) suggestedPrefixes(region string, table *route.Table) string {
	var list []string
	for _, prefix := range slices.Sorted(maps.Keys(l.samples)) {
		all := int64(0)
		for _, count := range l.samples[prefix] {
			all += count
		}
		home := l.state.Group(table.Region([]byte(prefix))).Home
		here := l.samples[prefix][region]
		usedMostlyHere := all >= minSamples && 100*here >= minLocalPercent*all
		if usedMostlyHere && home != region && len(list) < maxSuggestions {
			list = append(list, prefix)
		}
	}
	return strings.Join(list, " ")
}

// suggestedEverywhere returns the key prefixes stored in region that other regions read far more often than
// anyone writes them.
func (l *locality) suggestedEverywhere(region string, table *route.Table) string {
	var list []string
	for _, prefix := range slices.Sorted(maps.Keys(l.samples)) {
		reads, writes := int64(0), int64(0)
		for from, count := range l.samples[prefix] {
			writes += l.written[prefix][from]
			if from != region {
				reads += count - l.written[prefix][from]
			}
		}
		home := l.state.Group(table.Region([]byte(prefix))).Home
		readMostly := reads >= max(minSamples, readsPerWrite*writes)
		alreadyEverywhere := slices.Contains(l.state.Everywhere, prefix)
		if home == region && readMostly && !alreadyEverywhere && len(list) < maxSuggestions {
			list = append(list, prefix)
		}
	}
	return strings.Join(list, " ")
}
