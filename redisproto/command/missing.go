package command

// MissingSet lists Redis 7.0 commands that phonond omits for the same reason. They are answered as unknown
// commands.
type MissingSet struct {
	Kind     string   // the kind of the commands: a few words for the docs
	Commands []string // names, as in COMMAND LIST; a container stands for its subcommands
	Why      string   // the reason: a sentence for the docs
}

// Missing contains all commands of Redis 7.0 that phonond does not have. docs/commands.md lists
// them.
var Missing = []MissingSet{
	{
		Kind:     "replication and key migration",
		Commands: []string{"asking", "failover", "migrate", "psync", "replconf", "restore-asking", "sync"},
		Why:      "Raft handles replication. Every node accepts every command, so clients are never redirected. PHONON.TRANSFER-LEADER transfers leadership.",
	},
	{
		Kind: "Redis Cluster administration and internals",
		Commands: []string{"cluster|addslots", "cluster|addslotsrange", "cluster|bumpepoch", "cluster|count-failure-reports",
			"cluster|countkeysinslot", "cluster|delslots", "cluster|delslotsrange", "cluster|failover", "cluster|flushslots", "cluster|forget",
			"cluster|getkeysinslot", "cluster|links", "cluster|meet", "cluster|replicas", "cluster|replicate", "cluster|reset",
			"cluster|saveconfig", "cluster|set-config-epoch", "cluster|setslot", "cluster|slaves"},
		Why: "The system group assigns slots to regions. The other subcommands are views of it.",
	},
}

// missing contains the names of these commands.
var missing = func() map[string]bool {
	names := map[string]bool{}
	for _, a := range Missing {
		for _, name := range a.Commands {
			names[name] = true
		}
	}
	return names
}()

// IsMissing reports whether Redis 7.0 has a command that phonond does not have. The name is in
// lower case.
func IsMissing(name string) bool { return missing[name] }
