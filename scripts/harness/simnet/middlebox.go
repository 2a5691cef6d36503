package simnet

// mtu is the largest write or packet that passes a link after [Network.DropLarge].
const mtu = 1400

// DropLarge makes one direction between two hosts or regions drop large packets, as a wrong MTU does. A stream hangs
// from its first large write until the link is healed.
func (n *Network) DropLarge(from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.forLinks(from, to, func(l link) { n.narrow[l] = true })
}

// Refuse blocks both directions between a and b, as a firewall that rejects packets does: streams are reset, dials
// fail with ECONNREFUSED, and packets are dropped. Heal ends it.
func (n *Network) Refuse(a, b string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.forLinks(a, b, func(l link) { n.refused[l], n.refused[link{l.to, l.from}] = true, true })
	for _, c := range n.between(a, b) {
		c.resetLocked()
	}
	n.change()
}

// forLinks calls f for each link from one host or region to another.
func (n *Network) forLinks(from, to string, f func(link)) {
	for _, a := range n.members(from) {
		for _, b := range n.members(to) {
			if a != b {
				f(link{a.name, b.name})
			}
		}
	}
}

// rejects reports whether a firewall refuses what a sends to b.
func (n *Network) rejects(a, b *Host) bool { return n.refused[link{a.name, b.name}] }

// tooLarge reports whether the direction from a to b drops a write or packet of the given size.
func (n *Network) tooLarge(a, b *Host, size int) bool {
	return size > mtu && n.narrow[link{a.name, b.name}]
}
