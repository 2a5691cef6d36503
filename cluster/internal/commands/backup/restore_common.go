package backup

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"phonond/cluster/internal/route"
	"phonond/cluster/internal/tasks"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// This file holds the helpers shared by restores into an empty cluster and in-place restores.

var errMoving = errors.New("keys are being moved to other regions: finish or cancel the migration first; see phononctl status")

// errReply converts an error to a reply. Routing errors keep their prefix, which tells the client whether to
// retry.
func errReply(err error) resp.Value {
	if _, unanswered := errors.AsType[*route.Error](err); unanswered {
		return route.ErrorReply(err)
	}
	return resp.Failure(err)
}

func okUnless(err error) resp.Value {
	if err != nil {
		return errReply(err)
	}
	return resp.OK
}

// settingsOf returns the settings of s, allocating the map if necessary.
func settingsOf(s *system.State) map[string]string {
	if s.Settings == nil {
		s.Settings = map[string]string{}
	}
	return s.Settings
}

func (c *Commands) unknownRegion(name []byte) resp.Value {
	if regions := c.State.Load().RegionNames(); !slices.Contains(regions, string(name)) {
		return resp.Err(fmt.Sprintf("ERR there is no region %q; the regions are %s", name, strings.Join(regions, ", ")))
	}
	return resp.OK
}

// capacity implements PHONON.RESTORE CAPACITY [region bytes ...].
func (c *Commands) capacity(args [][]byte) resp.Value {
	pairs := args[2:]
	if len(pairs)%2 != 0 {
		return resp.ErrSyntax
	}
	bytes := map[string]int64{}
	for pair := range slices.Chunk(pairs, 2) {
		// The limit of 50 bits (1 PiB) keeps the sums in the capacity check from overflowing.
		n, err := strconv.ParseUint(string(pair[1]), 10, 50)
		if err != nil {
			return resp.ErrNotInteger
		}
		if reply := c.unknownRegion(pair[0]); reply.IsError() {
			return reply
		}
		bytes[string(pair[0])] = int64(n)
	}
	if len(bytes) == 0 {
		return resp.OK
	}
	return okUnless(c.Survey.CheckCapacity(bytes))
}

func (c *Commands) run(group string, args ...string) resp.Value {
	return c.Router.Get().RunOne(c.Peers.Ctx, 0, group, args...)
}

// onAllGroups runs a command in every data group concurrently. It replies OK, or with an error if any group
// fails.
func (c *Commands) onAllGroups(args ...string) resp.Value {
	run := func(group string) resp.Value { return c.run(group, args...) }
	if reply := sumOfGroups(c.State.Load().RegionNames(), run); reply.IsError() {
		return reply
	}
	return resp.OK
}

// sumOfItems is like [sumOfGroups] for the groups that own some of the items. send gets a group's encoded items.
func (c *Commands) sumOfItems(items []fsm.BackupItem, send func(group, items string) resp.Value) resp.Value {
	table := c.Table.Load()
	raw := map[string][]byte{}
	for _, i := range items {
		group := table.Region(i.Key)
		raw[group] = append(raw[group], i.Raw...)
	}
	return sumOfGroups(slices.Sorted(maps.Keys(raw)), func(group string) resp.Value {
		return send(group, string(raw[group]))
	})
}

// sumOfGroups calls run for the groups concurrently. It replies with the sum of the replies, or with an error if any
// group fails.
func sumOfGroups(groups []string, run func(group string) resp.Value) resp.Value {
	total := resp.Int(0)
	for _, reply := range tasks.Map(groups, run) {
		if reply.IsError() {
			return reply
		}
		total.Int += reply.Int
	}
	return total
}
