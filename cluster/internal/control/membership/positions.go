package membership

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"sync"

	"phonond/cluster/internal/group"
	"phonond/cluster/shared/atomicfile"
	"phonond/fsm/system"
)

const positionsFile = "positions.json"

// nodePosition holds the log position and vote of each of a node's replicas.
type nodePosition map[string]group.Position

// Positions detects a node that starts from an old copy of its data directory. Every node reports its Raft log
// positions and votes to the others, which send them back when it restarts. If its disk is behind them, it is
// not the disk that the node last used.
type Positions struct {
	path, identity string // identity is this node's member identity

	saving sync.Mutex // the periodic save can overlap the one at shutdown, and a file must have a single writer

	mu sync.Mutex
	// known holds the highest Raft log positions of each node by member identity, as reported by that node or
	// relayed by another.
	known map[string]nodePosition
	// local holds this node's Raft log positions, as found on disk at startup or reported since.
	local   nodePosition
	met     map[string]bool // the nodes that have sent their records of log positions since this node started
	revoked map[string]bool // revoked member identities, whose positions are discarded
	unsaved bool
}

// OpenPositions loads the positions saved in a data directory.
func OpenPositions(dir, identity string) (*Positions, error) {
	p := &Positions{
		path:     filepath.Join(dir, positionsFile),
		identity: identity,
		known:    map[string]nodePosition{},
		local:    nodePosition{},
		met:      map[string]bool{},
	}
	b, err := atomicfile.Read(p.path)
	if errors.Is(err, os.ErrNotExist) {
		return p, nil
	}
	var known map[string]nodePosition
	if err == nil {
		err = json.Unmarshal(b, &known)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w: if it is damaged, remove it: the other nodes have the same information",
			p.path, err)
	}
	for identity, r := range known {
		p.add(identity, r)
	}
	return p, nil
}

// all returns a copy of the known positions of all nodes.
func (p *Positions) all() map[string]nodePosition {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.copyKnown()
}

func (p *Positions) copyKnown() map[string]nodePosition {
	all := maps.Clone(p.known)
	for identity, r := range all {
		all[identity] = maps.Clone(r)
	}
	return all
}

// merge adds the positions known to another node. It returns an error if this node's disk lacks votes or
// entries that this node reported earlier.
func (p *Positions) merge(node string, known map[string]nodePosition) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for identity, r := range known {
		p.add(identity, r)
	}
	for name := range p.local {
		if err := p.check(name); err != nil {
			return err
		}
	}
	p.met[node] = true
	return nil
}

// record stores the position that another node reports for itself.
func (p *Positions) record(s positionReport) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.add(s.Identity, s.Position)
}

// Forget discards the log positions of revoked member identities. Otherwise every lost disk and removed node
// would enlarge each handshake forever.
func (p *Positions) Forget(revoked []system.Identity) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.revoked = make(map[string]bool, len(revoked))
	for _, s := range revoked {
		p.revoked[s.DirID] = true
		if _, known := p.known[s.DirID]; known {
			delete(p.known, s.DirID)
			p.unsaved = true
		}
	}
}

func (p *Positions) add(identity string, r nodePosition) {
	if p.revoked[identity] { // sent by a node that has not seen the revocation yet
		return
	}
	if p.known[identity] == nil {
		p.known[identity] = nodePosition{}
	}
	for name, at := range r {
		if was := p.known[identity][name]; was.Behind(at) {
			p.known[identity][name] = was.Max(at)
			p.unsaved = true
		}
	}
}

// advanceLocal raises this node's recorded log position. Call it before reporting that position.
func (p *Positions) advanceLocal(r nodePosition) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name, at := range r {
		p.local[name] = p.local[name].Max(at)
	}
}

// Admit records a replica's on-disk position before the replica is opened. It returns an error if that position
// is stale.
func (p *Positions) Admit(name string, found group.Position) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.local[name] = found
	return p.check(name)
}

// ErrStaleDirectory is returned if a data directory lacks votes or entries that its node has acknowledged.
var ErrStaleDirectory = errors.New("this is an old copy of the node's data directory: start the node with the directory that it used last. " +
	`If that is lost, start the node with an empty one and it will resync its replicas; see "Stale data directory" in docs/operate/troubleshoot.md`)

// check returns an error if a local replica is behind the highest position that other nodes have on record for
// it.
func (p *Positions) check(name string) error {
	here := p.local[name]
	known := p.known[p.identity][name]
	if !here.Behind(known) {
		return nil
	}
	return fmt.Errorf("the local log of group %s ends at entry %d of term %d, but the node had acknowledged entry %d of term %d and may have voted in term %d: %w",
		name, here.Index, here.Term, known.Index, known.Term, known.Vote, ErrStaleDirectory)
}

func (p *Positions) hasMet(node string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.met[node]
}

// save writes the known positions to disk if they have changed.
func (p *Positions) save() error {
	p.saving.Lock()
	defer p.saving.Unlock()

	p.mu.Lock()
	all := p.copyKnown()
	unsaved := p.unsaved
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
