package admin

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"phonond/cluster/route"
	"phonond/cluster/rpc"
	"phonond/fsm/system"
)

// locality says from which regions the keys are used.
type locality struct {
	state *system.State
	// calls and samples count calls by where they come from: by the group that has the keys, and by the prefix of the keys.
	calls, samples map[string]map[string]int64
	written        map[string]map[string]int64 // how many of the samples write
	near           map[string]usage            // the reads that replicas near the clients have answered, by region
}

// usage is what the clients of a node have used.
type usage struct {
	route.Usage
	NearReads int64         `json:"near_reads,omitempty"`
	NearAges  time.Duration `json:"near_ages,omitempty"` // together
	// Everywhere counts the reads of keys that are read in every region.
	Everywhere int64 `json:"everywhere,omitempty"`
}

func (c *Commands) usage() usage {
	u := usage{Usage: c.Router().Usage()}
	u.NearReads, u.NearAges = c.NearReads()
	u.Everywhere = c.ReadsEverywhere()
	return u
}

func (c *Commands) locality() locality {
	l := locality{c.State.Load(), map[string]map[string]int64{}, map[string]map[string]int64{}, map[string]map[string]int64{}, map[string]usage{}}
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
			near := l.near[node.Region]
			near.NearReads, near.NearAges, near.Everywhere = near.NearReads+u.NearReads, near.NearAges+u.NearAges, near.Everywhere+u.Everywhere
			l.near[node.Region] = near
		}
	}
	return l
}

// nearAge returns how old the replies were on average that replicas in a region have given to its clients, "" without such replies.
func (l *locality) nearAge(region string) string {
	if n := l.near[region]; n.NearReads > 0 {
		return (n.NearAges / time.Duration(n.NearReads)).Round(time.Millisecond).String()
	}
	return ""
}

// afar returns the share of the calls for a group that come from other regions than its home, "" if there are none.
func (l *locality) afar(group string) string {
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
	// A prefix is worth a rule if so many samples of it were taken, and so many percent of them came from one region.
	enoughSamples = 20
	mostSamples   = 80
	maxWanted     = 10 // prefixes for each region
	// A prefix is worth reading everywhere if other regions read its keys so many times as often as anybody writes them.
	readsPerWrite = 20
)

// wanted returns the prefixes whose keys are used mostly from a region, and are at home in another one.
func (l *locality) wanted(region string, table *route.Table) string {
	var list []string
	for _, prefix := range slices.Sorted(maps.Keys(l.samples)) {
		all := int64(0)
		for _, count := range l.samples[prefix] {
			all += count
		}
		home := l.state.Group(table.Region([]byte(prefix))).Home
		if here := l.samples[prefix][region]; all >= enoughSamples && 100*here >= mostSamples*all && home != region && len(list) < maxWanted {
			list = append(list, prefix)
		}
	}
	return strings.Join(list, " ")
}

// wantedEverywhere returns the prefixes whose keys are at home in a region, and are read from others far more often than written.
func (l *locality) wantedEverywhere(region string, table *route.Table) string {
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
		if home == region && reads >= max(enoughSamples, readsPerWrite*writes) && !slices.Contains(l.state.Everywhere, prefix) && len(list) < maxWanted {
			list = append(list, prefix)
		}
	}
	return strings.Join(list, " ")
}
