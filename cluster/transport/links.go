package transport

import "time"

// FailedLink describes a direct link from this node to a peer that does not work.
type FailedLink struct {
	Peer string `json:"peer"`
	// Via is the node that relays the connections to Peer, or "" if none can: the peer is down or partitioned.
	Via string `json:"via,omitempty"`
	// For is how long the link has been down.
	For time.Duration `json:"for"`
	// DropsLarge is set if small packets arrive and large ones do not, as with a wrong MTU.
	DropsLarge bool `json:"drops_large,omitempty"`
}

// FailedLinks returns this node's failed links, sorted by peer.
func (m *Mux) FailedLinks() []FailedLink { return nil }
