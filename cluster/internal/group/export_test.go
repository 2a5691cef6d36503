package group

import (
	"phonond/cluster/internal/group/admission"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/group/proposer"
	"phonond/cluster/internal/group/raftshim"
	"phonond/cluster/internal/group/reads"
)

// This package's tests are external, because package grouptest imports it. Some must reach between the components, for
// example to hold back an entry or to append a corrupt one.

func (g *Group) Admission() *admission.Controller { return g.admission }
func (g *Group) Lease() *reads.Lease              { return g.lease }
func (g *Group) Limits() Limits                   { return g.cfg.Limits }
func (g *Group) Period() *leadership.Period       { return g.lead.Current() }
func (g *Group) Queue() *proposer.Queue           { return g.queue }
func (g *Group) Raft() *raftshim.Raft             { return g.raft }
func (g *Group) Reader() *reads.Reader            { return g.reader }
func (g *Group) Transferring() bool               { return g.members.transferring.Load() }
