package raftshim

import (
	"slices"

	"github.com/hashicorp/raft"
)

// Servers returns the Raft configuration as known to this replica.
func (r *Raft) Servers() []raft.Server {
	f := r.GetConfiguration()
	if f.Error() != nil {
		return nil
	}
	return slices.Clone(f.Configuration().Servers) // raft keeps using the original slice
}

// Voters returns the names of the group's voters.
func (r *Raft) Voters() (names []string) {
	for _, s := range r.Servers() {
		if s.Suffrage == raft.Voter {
			names = append(names, string(s.ID))
		}
	}
	return names
}

// OtherVoters returns the names of the voters except this replica.
func (r *Raft) OtherVoters() []string {
	return slices.DeleteFunc(r.Voters(), func(name string) bool { return name == string(r.header.ID) })
}

// Reload changes some of the library's settings.
func (r *Raft) Reload(change func(*raft.ReloadableConfig)) {
	r.reloading.Lock()
	defer r.reloading.Unlock()
	conf := r.ReloadableConfig() // start from the current values, because ReloadConfig sets every field
	change(&conf)
	if err := r.ReloadConfig(conf); err != nil {
		r.cfg.Log.Error("raft rejected a configuration reload; this is a bug in phonond", "error", err)
	}
}
