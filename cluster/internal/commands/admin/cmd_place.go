package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/control/migration"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/placement"
	"phonond/cluster/shared/input"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// placePrefix implements PHONON.PLACE PREFIX prefix region|spread|default|everywhere|home [DRYRUN].
func (c *Commands) placePrefix(args [][]byte) resp.Value {
	prefix := string(args[2])
	where := string(args[3])
	if trap := config.TrapIn(prefix); trap != "" {
		return resp.Err("ERR " + trap)
	}
	if len(prefix) > int(c.Config.RESP.MaxKey) {
		return resp.Err(fmt.Sprintf("ERR the prefix exceeds the maximum key length of %d bytes", c.Config.RESP.MaxKey))
	}

	// The keywords everywhere and home change where keys can be read, and move none. If a region has the same name as a
	// keyword, the region is meant.
	word := strings.ToLower(where)
	isReadScope := word == placement.Everywhere || word == metadata.Home
	isWord := func(region string) bool { return strings.EqualFold(region, word) }
	if isReadScope && !slices.ContainsFunc(c.State.Load().RegionNames(), isWord) {
		return c.setReadScope(args[4:], prefix, word)
	}
	return c.place(args[4:], func(s *system.State) error {
		for _, region := range append(s.RegionNames(), s.Witnesses...) {
			if strings.EqualFold(region, where) {
				return metadata.PlacePrefix(s, prefix, region, c.HasMirror)
			}
		}
		if word == metadata.Spread || word == metadata.Default {
			return metadata.PlacePrefix(s, prefix, word, c.HasMirror)
		}
		return metadata.PlacePrefix(s, prefix, where, c.HasMirror)
	})
}

// placeDefault implements PHONON.PLACE DEFAULT primary|spread [DRYRUN].
func (c *Commands) placeDefault(args [][]byte) resp.Value {
	where := config.Placement(strings.ToLower(string(args[2])))
	if where != config.PlacementPrimary && where != config.PlacementSpread {
		return resp.Err(fmt.Sprintf("ERR invalid default placement: must be %s or %s",
			config.PlacementPrimary, config.PlacementSpread))
	}
	return c.place(args[3:], func(s *system.State) error { return metadata.PlaceDefault(s, where, c.HasMirror) })
}

// setReadScope sets whether a prefix is readable in every region, and replies with the write latency change.
func (c *Commands) setReadScope(options [][]byte, prefix, where string) resp.Value {
	dry, ok := dryRun(options)
	if !ok {
		return resp.ErrSyntax
	}
	_, after, err := c.State.ChangeOrPreview(c.Peers.Ctx, dry, func(_, s *system.State) error {
		return metadata.SetReadScope(s, prefix, where)
	})
	if err != nil {
		return changeFailed(err)
	}
	return resp.Strs(c.everywhereLatency(after, prefix, where == placement.Everywhere)...)
}

// dryRun reports whether the options are just DRYRUN. ok is false if there is any other option.
func dryRun(options [][]byte) (dry, ok bool) {
	dry = len(options) == 1 && strings.EqualFold(string(options[0]), "DRYRUN")
	return dry, dry || len(options) == 0
}

// place applies a change of the key placement, and replies with a description of its effects. If the change starts a
// migration, that must first pass the migrator's check.
func (c *Commands) place(options [][]byte, change func(s *system.State) error) resp.Value {
	dry, ok := dryRun(options)
	if !ok {
		return resp.ErrSyntax
	}
	before, after, err := c.State.ChangeOrPreview(c.Peers.Ctx, dry, func(before, s *system.State) error {
		if metadata.Restoring(s.Settings) {
			return errors.New("a backup is being restored: wait until it is complete")
		}
		if err := change(s); err != nil || s.LastMigration == before.LastMigration {
			return err
		}
		ctx, cancel := context.WithTimeout(c.Peers.Ctx, changeTimeout)
		defer cancel()
		return c.Migrator.Check(ctx, s)
	})
	if err != nil {
		return changeFailed(err)
	}

	lines := metadata.DescribeChanges(before, after)
	if after.Migration != nil {
		lines = append(lines, multiKeyNote(after))
	}
	if rate := metadata.MigrationRateLimit(after); rate > 0 && after.Migration != nil {
		lines = append(lines, fmt.Sprintf(
			"key migration is limited to %v per second: phononctl place --rate changes that", config.Size(rate)))
	}
	if after.Settings[metadata.MigrationPaused] != "" {
		lines = append(lines, "key migration is paused: phononctl place --resume resumes it")
	}
	return resp.Strs(lines...)
}

// multiKeyNote explains how a placement change affects transactions and scripts.
func multiKeyNote(after *system.State) string {
	var regions []string
	for _, r := range slices.Concat(after.Migration.Slots, after.Migration.Spread) {
		regions = append(regions, r.Region)
	}
	for _, r := range after.Migration.Rules {
		if r.Region != "" {
			regions = append(regions, r.Region)
		}
	}
	if !slices.ContainsFunc(regions, func(r string) bool { return r != regions[0] }) {
		return "afterwards, all keys are in one region, so a transaction or script can use any of them"
	}
	return "afterwards, a transaction or script can combine the migrated keys only with keys in the same region"
}

// minMigrationRate is the lowest rate limit in bytes per second. A smaller number probably lacks its unit.
const minMigrationRate = 1000

// limitMigrations implements PHONON.PLACE RATE size|unlimited.
func (c *Commands) limitMigrations(args [][]byte) resp.Value {
	rate, ok := input.Rate(string(args[2]))
	if !ok || rate > 0 && rate < minMigrationRate {
		return resp.Err("ERR invalid rate: must be unlimited, or a size per second of at least 1kb, such as 10mb")
	}
	return c.set(metadata.MigrationRate, strconv.FormatInt(rate, 10))(args)
}

// listPlaces implements PHONON.PLACE LIST.
func (c *Commands) listPlaces(v viewer, _ [][]byte) resp.Value {
	s := c.latest() // read fresh metadata, because backups use this reply to detect a key migration in progress
	paused := s.Settings[metadata.MigrationPaused] != ""
	places := s.KeyPlacement()
	percent := 100
	at := migration.Progress{Idle: true}
	var left migration.Remaining
	if s.Migration != nil {
		at = c.Migrator.Progress(s.Migration.Number)
		if !paused && len(at.Unreachable) == 0 {
			left = c.Migrator.Remaining(s.Migration.Number, at.Unfinished)
		}
		places = s.Migration.KeyPlacement
		// The slowest group determines the progress. 100 is reserved for when there is no migration.
		percent = min(99, 100*at.Least/fsm.AllSlots)
		at.Idle = at.Idle && paused // unless it is paused, the migration may move keys at any moment
		// Pausing the migration does not stop these rollback steps.
		if step := s.Migration.RollbackStep(); step == system.RollbackHalt || step == system.RollbackSettle {
			percent = 0
			at.Idle = false
		}
	}

	return resp.Fields(
		"rules", listRules(v, s, places),
		"moved_percent", percent,
		"paused", paused,
		"move", s.LastMigration,
		"slots", at.Slots,
		"still", at.Idle,
		"cancelled", s.Migration != nil && s.Migration.Rollback != nil,
		"unreachable", resp.Strs(at.Unreachable...),
		"rate_limit", metadata.MigrationRateLimit(s),
		"bytes_left", left.Bytes,
		"bytes_per_second", left.Rate,
		"seconds_left", left.Seconds,
	)
}

// latest returns the latest metadata, or the cached metadata if the system group has no leader.
func (c *Commands) latest() *system.State {
	ctx, cancel := context.WithTimeout(c.Peers.Ctx, rpc.Timeout)
	defer cancel()
	if s, err := c.State.Latest(ctx); err == nil {
		return s
	}
	return c.State.Load()
}

// listRules returns the placement rules that v may see, followed by the default placement as a rule with an empty prefix.
func listRules(v viewer, s *system.State, p system.KeyPlacement) resp.Value {
	home := func(name string) string {
		if g := s.Group(name); g != nil {
			return g.Home
		}
		return string(config.PlacementSpread)
	}
	var rules []resp.Value
	for _, r := range p.Rules {
		rules = append(rules, resp.Fields("prefix", r.Prefix, "region", home(r.Region)))
	}
	for _, prefix := range s.Everywhere {
		rules = append(rules, resp.Fields("prefix", prefix, "region", placement.Everywhere))
	}
	rules = slices.DeleteFunc(rules, func(r resp.Value) bool { return !v.MayRead(r.Field("prefix").Str) })
	where := home(metadata.SoleOwner(p))
	return resp.List(append(rules, resp.Fields("prefix", "", "region", where))...)
}
