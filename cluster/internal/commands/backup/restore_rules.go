package backup

import (
	"errors"
	"slices"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/placement"
	"phonond/fsm/system"
	"phonond/redisproto"
	"phonond/redisproto/resp"
)

// A restore into an empty cluster applies the backup's placement rules before it loads the keys. Like any change of
// placement, that takes a migration, although there are no keys to move yet.

// rulesTimeout is how long a command waits for the groups to adopt restored rules. That migration has no keys to move.
const rulesTimeout = 10 * time.Second

var errAdoptingRules = resp.Err("TRYAGAIN the groups have not adopted the backup's placement rules yet: see phononctl status")

// restoreRules implements PHONON.RESTORE RULES id prefix where [prefix where ...]. It is idempotent.
func (c *Commands) restoreRules(client *redisproto.Client, args [][]byte) resp.Value {
	id, rules := string(args[2]), args[3:]
	const maxRules = 2*placement.MaxRules + 1 // rules, read-everywhere prefixes, and the default
	switch {
	case id == "" || len(rules)%2 != 0 || len(rules)/2 > maxRules:
		return resp.ErrSyntax
	case !c.mayCall(client, "phonon.place", "prefix", "", "") || !c.mayCall(client, "phonon.place", "default", ""):
		return resp.Err("NOPERM this user has no permissions to run the 'phonon.place' command")
	case !c.awaitRules():
		return errAdoptingRules
	}

	var reasons []string
	_, err := c.changeWhileLoading(id, func(s *system.State) error {
		if s.Migration != nil {
			return errMoving
		}
		reasons = addRules(s, rules, c.HasMirror)
		return nil
	})
	if err != nil {
		return errReply(err)
	}

	// Wait until every node has the rules. Any node may receive the next block, and it sends each key to the group that
	// its own routing table names.
	if !c.awaitRules() || len(c.State.AwaitAll(c.Peers.Ctx, c.State.Load().Epoch)) > 0 {
		return errAdoptingRules
	}
	return resp.Strs(reasons...)
}

// awaitRules waits for the end of a migration that a restore has started. It returns false on timeout.
func (c *Commands) awaitRules() bool {
	deadline := time.Now().Add(rulesTimeout)
	for c.currentRestore() != "" && c.State.Load().Migration != nil {
		if time.Now().After(deadline) || !c.Tasks.Pause(restorePollInterval, true) {
			return false
		}
		c.refresh()
	}
	return true
}

// addRules starts one migration for all rules that fit the cluster. For each pair of prefix and target, it returns why
// the rule does not fit, or "".
func addRules(s *system.State, rules [][]byte, mirrors metadata.HasMirror) (reasons []string) {
	// Adding a rule starts a migration, and only one can run at a time. So add the rules to a copy of the metadata, and
	// pretend each time that the migration has finished.
	planned := *s
	for rule := range slices.Chunk(rules, 2) {
		next := planned
		if err := addRule(&next, string(rule[0]), string(rule[1]), mirrors); err != nil {
			reasons = append(reasons, metadata.Reason(err))
			continue
		}
		if next.Migration != nil {
			next.FinishMigration()
		}
		planned = next
		reasons = append(reasons, "")
	}
	// Replace the pretended migrations with a real one, from the original placement to the final one.
	if planned.LastMigration != s.LastMigration {
		to := planned.KeyPlacement()
		planned.Slots = s.Slots
		planned.Rules = s.Rules
		planned.Spread = s.Spread
		planned.LastMigration = s.LastMigration
		planned.StartMigration(to, nil)
	}
	*s = planned
	return reasons
}

// addRule adds a rule, unless its prefix has one. The empty prefix stands for the default placement.
func addRule(s *system.State, prefix, where string, mirrors metadata.HasMirror) error {
	everywhere := where == placement.Everywhere
	hasRule := slices.ContainsFunc(s.Rules, func(r system.Rule) bool { return r.Prefix == prefix })
	alreadySpread := prefix == "" && metadata.DefaultOwner(s) == ""
	switch {
	case everywhere && slices.Contains(s.Everywhere, prefix):
		return nil
	case everywhere:
		return metadata.SetReadScope(s, prefix, where)
	case hasRule, alreadySpread:
		return nil
	case s.Settings[metadata.MigrationPaused] != "":
		return errors.New("key migration is paused")
	case prefix != "" || where != metadata.Spread:
		return metadata.PlacePrefix(s, prefix, where, mirrors)
	case len(s.Homes()) == 1:
		return errors.New("the cluster has only one region for keys")
	}
	return metadata.PlaceDefault(s, config.PlacementSpread, mirrors)
}
