package health

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"phonond/cluster/group"
	"phonond/cluster/storage"
)

// Weight says what a flaw means for a node's readiness.
type Weight uint8

// The weights, from best to worst.
const (
	// Fine is no flaw.
	Fine Weight = iota
	// Unknown: nobody can tell whether the node has everything. A node that has just started waits for that, but not for long:
	// after a stop of the whole cluster, the other nodes may be started only when this one is ready.
	Unknown
	// Filling: the node has just started, or has been given a replica, and lacks entries. It was or will be ready without.
	Filling
	// Lagging: a voter lacks entries.
	Lagging
	// Useless: a voter can store no entries, or its disk is too slow for that.
	Useless
)

// Flaw is something that a node lacks of what it is to have.
type Flaw struct {
	Weight
	Why string
}

// Own judges a node's own replica. lead is the status of the group's leader, nil if none answers.
func Own(here, lead *group.Status) Flaw {
	if lead == nil {
		return Flaw{Unknown, fmt.Sprintf("group %s has no leader that could tell whether the replica here has all entries", here.Group)}
	}
	voter := slices.Contains(lead.Voters, here.Node)
	r := replica(&Report{Node: here.Node, Voter: voter, Answered: true, Status: *here}, lead)
	f := Flaw{Fine, fmt.Sprintf("the replica of group %s %s", here.Group, r.Doubt)}
	switch {
	case r.Doubt == "":
		return Flaw{}
	case !r.disk && voter:
		f.Weight = Lagging
	case !r.disk:
		f.Weight = Filling
	case voter && !common(lead):
		f.Weight = Useless
	}
	return f
}

// common reports whether so many voters have a disk that is low, full or slow that the group could not be written well without
// this node's disk either. Since replicas have the same data, their disks fill together. Then it helps nobody if all nodes become
// unready, and clients cannot reach them to delete keys.
func common(lead *group.Status) bool {
	bad := one(suffers(lead.Space))
	for _, p := range lead.Peers {
		bad += one(p.Voter && suffers(p.Space))
	}
	return len(lead.Voters)-bad < len(lead.Voters)/2+1
}

func suffers(disk storage.Space) bool { return disk.Level != storage.SpaceOK || disk.Slow }

const (
	// patience is how long a ready node may lag until it is not ready any more. A busy node lags now and then.
	patience = 10 * time.Second
	// lonely is how long a node that has just started waits for leaders to compare itself with.
	lonely = 30 * time.Second
)

// Readiness is whether a node has what it is to have. It remembers the earlier judgements, so that load does not make it
// change back and forth. The zero value is that of a node that has just started.
type Readiness struct {
	ready bool
	worst Weight
	since time.Time // when the worst flaw became that bad
}

// Next judges the present flaws. It returns the worst one as an error if the node is not ready.
func (r *Readiness) Next(now time.Time, flaws []Flaw) error {
	worst := Flaw{}
	for _, f := range flaws {
		if f.Weight > worst.Weight {
			worst = f
		}
	}
	if worst.Weight != r.worst {
		r.worst, r.since = worst.Weight, now
	}
	lasted := now.Sub(r.since)
	switch worst.Weight {
	case Fine:
		r.ready = true
	case Unknown:
		r.ready = r.ready || lasted >= lonely
	case Filling: // a ready node that gets a further replica stays ready
	case Lagging:
		r.ready = r.ready && lasted < patience
	case Useless:
		r.ready = false
	}
	if r.ready {
		return nil
	}
	return errors.New(worst.Why)
}
