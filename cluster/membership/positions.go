package membership

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"sync"

	"phonond/cluster/group"
	"phonond/cluster/storage/atomicfile"
	"phonond/fsm/system"
)

const positionsFile = "positions.json"

// reach is the position of a node: for each group, how far its replica's log and vote have got.
type reach map[string]group.Position

// Positions detects old copies of data directories. Every node reports its position to the others,
// which remember it. When the node starts again, they send it back. If the node's disk has less than
// that, it is not the disk that the node used last.
type Positions struct {
	path, seat string // seat is the seat of this node

	mu sync.Mutex
	// known is the highest position of each node, by seat. The node itself has reported it, or another
	// node has passed it on.
	known map[string]reach
	// here is the position of this node: what it found on its disk when it started, and what it has
	// reported since.
	here    reach
	met     map[string]bool // the nodes that have sent their known positions since the start
	gone    map[string]bool // the seats that must not be used again, whose positions nobody needs
	unsaved bool
}

// OpenPositions reads the positions that this node has saved.
func OpenPositions(dir, seat string) (*Positions, error) {
	p := &Positions{path: filepath.Join(dir, positionsFile), seat: seat, known: map[string]reach{}, here: reach{}, met: map[string]bool{}}
	b, err := atomicfile.Read(p.path)
	if errors.Is(err, os.ErrNotExist) {
		return p, nil
	}
	var known map[string]reach
	if err == nil {
		err = json.Unmarshal(b, &known)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w: if it is damaged, remove it: it has only positions that the other nodes also know", p.path, err)
	}
	for seat, r := range known {
		p.add(seat, r)
	}
	return p, nil
}

// all returns a copy of known.
func (p *Positions) all() map[string]reach {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.copyKnown()
}

func (p *Positions) copyKnown() map[string]reach {
	all := maps.Clone(p.known)
	for seat, r := range all {
		all[seat] = maps.Clone(r)
	}
	return all
}

// hear merges the positions that another node knows. It returns an error if this node's disk lacks votes
// or entries that the node has reported before.
func (p *Positions) hear(node string, known map[string]reach) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for seat, r := range known {
		p.add(seat, r)
	}
	for name := range p.here {
		if err := p.check(name); err != nil {
			return err
		}
	}
	p.met[node] = true
	return nil
}

// note stores the position that another node reports of itself.
func (p *Positions) note(s statement) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.add(s.Seat, s.Reach)
}

// Forget drops the positions of seats that were taken from their nodes. Each lost disk and each removed node
// leaves one, and every hello has all positions.
func (p *Positions) Forget(seats []system.Identity) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.gone = make(map[string]bool, len(seats))
	for _, s := range seats {
		p.gone[s.DirID] = true
		if _, known := p.known[s.DirID]; known {
			delete(p.known, s.DirID)
			p.unsaved = true
		}
	}
}

func (p *Positions) add(seat string, r reach) {
	if p.gone[seat] { // from a node that does not know it yet
		return
	}
	if p.known[seat] == nil {
		p.known[seat] = reach{}
	}
	for name, at := range r {
		if was := p.known[seat][name]; was.Behind(at) {
			p.known[seat][name], p.unsaved = was.Max(at), true
		}
	}
}

// told must be called before this node reports its position.
func (p *Positions) told(r reach) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name, at := range r {
		p.here[name] = p.here[name].Max(at)
	}
}

// Admit is called with the position of a replica on this node's disk, before the replica is opened.
func (p *Positions) Admit(name string, found group.Position) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.here[name] = found
	return p.check(name)
}

// errOldDirectory is returned if a data directory lacks votes or entries that its node has
// acknowledged.
var errOldDirectory = errors.New("this is an old copy of the node's data directory: start the node with the directory that it used last. " +
	`If that is lost, start the node with an empty one, and it gets its replicas back; see "An old data directory" in docs/troubleshoot.md`)

// check compares a replica's position with the highest position that other nodes know of it.
func (p *Positions) check(name string) error {
	here, known := p.here[name], p.known[p.seat][name]
	if !here.Behind(known) {
		return nil
	}
	return fmt.Errorf("group %s ends at entry %d of term %d here, and the node had acknowledged entry %d of term %d and may have voted in term %d: %w",
		name, here.Index, here.Term, known.Index, known.Term, known.Vote, errOldDirectory)
}

func (p *Positions) hasMet(node string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.met[node]
}

// save writes known to the disk if it has changed.
func (p *Positions) save() error {
	p.mu.Lock()
	all, unsaved := p.copyKnown(), p.unsaved
	p.unsaved = false
	p.mu.Unlock()
	if !unsaved {
		return nil
	}
	err := writeJSON(p.path, all)
	if err != nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.unsaved = true
	}
	return err
}
