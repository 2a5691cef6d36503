package command

import "slices"

// MissingSet is a set of Redis 7.0 commands that phonond omits for one reason. Calls get "unknown command".
type MissingSet struct {
	Kind     string   // short heading for the set in the manual
	Commands []string // command names, as in COMMAND LIST; a container includes its subcommands
	Why      string   // one sentence for the manual on why the commands are omitted
}

// Missing contains all commands of Redis 7.0 that phonond does not have. docs/reference/commands.md lists
// them.
var Missing = []MissingSet{
	{
		Kind:     "replication and key migration",
		Commands: []string{"asking", "failover", "migrate", "psync", "replconf", "restore-asking", "sync"},
		Why:      "Raft handles replication. Every node accepts every command, so clients are never redirected. PHONON.TRANSFER-LEADER transfers leadership.",
	},
	{
		Kind: "Redis Cluster administration and internals",
		Commands: []string{
			"cluster|addslots", "cluster|addslotsrange", "cluster|bumpepoch", "cluster|count-failure-reports",
			"cluster|countkeysinslot", "cluster|delslots", "cluster|delslotsrange", "cluster|failover",
			"cluster|flushslots", "cluster|forget", "cluster|getkeysinslot", "cluster|links", "cluster|meet",
			"cluster|replicas", "cluster|replicate", "cluster|reset", "cluster|saveconfig", "cluster|set-config-epoch",
			"cluster|setslot", "cluster|slaves",
		},
		Why: "The system group assigns slots to regions. The other subcommands are views of it.",
	},
}

// IsMissing reports whether Redis 7.0 has a command that phonond does not have. The name is in
// lower case.
func IsMissing(name string) bool {
	return slices.ContainsFunc(Missing, func(set MissingSet) bool { return slices.Contains(set.Commands, name) })
}
