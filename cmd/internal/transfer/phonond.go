package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"

	"phonond/client/admin"
	"phonond/fsm"
)

// This file handles phonond-specific state: session-held locks and references, and fencing tokens.

// The reason for skipping session-held keys. reasonHeld is stored in state files and must not change; reports
// show reportHeld instead.
const (
	reasonHeld = "a session holds it, which ends in the source alone: whoever has it has to take it anew in the target"
	reportHeld = "a session holds it, and sessions are not copied: the client has to acquire the lock, permit or " +
		"reference again in the target"
)

// errReply is returned for a reply of an unexpected form.
var errReply = errors.New("has an unexpected format: use the phononctl of that cluster's release")

// record converts a reply of alternating names and values into a map.
func record(reply any) map[string]any {
	list, _ := reply.([]any)
	m := map[string]any{}
	for pair := range slices.Chunk(list, 2) {
		if name, ok := pair[0].(string); ok && len(pair) == 2 {
			m[name] = pair[1]
		}
	}
	return m
}

// bySession reports whether one of the holders has a session.
func bySession(holders any) bool {
	list, _ := holders.([]any)
	return slices.ContainsFunc(list, func(h any) bool {
		s, _ := record(h)["session"].(string)
		return s != ""
	})
}

// countKeys sets databases from DBSIZE. The INFO of a cluster omits the keys of groups that are slow or down.
func (m *endpoint) countKeys(ctx context.Context) error {
	m.databases = map[int]int64{}
	for db := range admin.Databases {
		n, err := m.db(db).DBSize(ctx).Result()
		if err != nil {
			return err
		}
		if n > 0 {
			m.databases[db] = n
		}
	}
	return nil
}

// heldLocks returns the locks and semaphores of a database that sessions hold, sorted. They must not be copied: the
// sessions do not exist in the target, so nothing would release the locks there.
func (m *endpoint) heldLocks(ctx context.Context, db int) (keys []string, err error) {
	cursor := any("0")
	for {
		page, err := m.db(db).Do(ctx, "lock.list", cursor, "count", pageKeys, "nottl").Slice()
		if err != nil {
			return nil, err
		}
		// The reply is [next cursor, locks].
		if len(page) != 2 {
			return nil, fmt.Errorf("the reply of %s to LOCK.LIST %w", m.Name, errReply)
		}
		locks, _ := page[1].([]any)
		for _, l := range locks {
			lock := record(l)
			if key, ok := lock["key"].(string); ok && bySession(lock["holders"]) {
				keys = append(keys, key)
			}
		}
		cursor = page[0]
		if cursor == "0" {
			slices.Sort(keys)
			return keys, nil
		}
	}
}

// phonon stores a shared resource in keys that begin with resourcePrefix and end with one of resourceSuffixes.
const resourcePrefix = "phonon_"

var resourceSuffixes = []string{".nodelist", ".refcount", ".times_modified", ".completions"}

func resourceOf(key string) (resource string, ok bool) {
	resource, ok = fsm.AggregatorOf(key)
	if ok {
		return resource, true
	}
	resource, ok = strings.CutPrefix(key, resourcePrefix)
	if !ok {
		return "", false
	}
	for _, s := range resourceSuffixes {
		if r, ok := strings.CutSuffix(resource, s); ok {
			return r, true
		}
	}
	return "", false
}

// referenced reports which of the items belong to a phonon resource that is in use: a session holds a reference to it,
// or has claimed one of its completions.
func (m *endpoint) referenced(ctx context.Context, db int, items []item) (map[string]bool, error) {
	p := m.db(db).Pipeline()
	asked := map[string]*redis.Cmd{}
	for _, it := range items {
		if r, ok := resourceOf(it.key); ok && asked[r] == nil {
			asked[r] = p.Do(ctx, "ref.info", r)
		}
	}
	if err := send(ctx, p); err != nil {
		return nil, err
	}

	held := map[string]bool{}
	for _, it := range items {
		r, ok := resourceOf(it.key)
		if !ok {
			continue
		}
		info, err := asked[r].Slice()
		if redis.HasErrorPrefix(err, "WRONGTYPE") {
			continue // the key only looks like a resource key
		}
		if err != nil {
			return nil, err
		}
		known := record(info)
		held[it.key] = bySession(known["processes"]) || bySession(known["completions"])
	}
	return held, nil
}

// raiseTokens makes the next fencing tokens of the target higher than all tokens of the source. Storage that has seen a
// token of the source rejects all lower ones, so lower tokens of the target would be useless.
func (c *Copier) raiseTokens(ctx context.Context) error {
	if c.cluster == nil || !c.to.phonond || c.o.DryRun {
		return nil
	}
	token, err := c.cluster.lastToken(ctx)
	if err != nil {
		return fmt.Errorf("cannot read the last fencing token of %s: %w", c.cluster.Name, err)
	}

	err = c.to.db(0).Do(ctx, "phonon.raise-tokens", strconv.FormatInt(token, 10)).Err()
	if err != nil {
		return fmt.Errorf("cannot raise the fencing tokens of %s above %d, the last token of %s: %w",
			c.to.Name, token, c.cluster.Name, err)
	}
	return nil
}

// lastToken returns the highest fencing token that a cluster has issued.
func (m *endpoint) lastToken(ctx context.Context) (last int64, err error) {
	regions, err := m.db(0).Do(ctx, "phonon.regions").Slice()
	if err != nil {
		return 0, err
	}
	for _, r := range regions {
		region := record(r)
		if _, witness := region["witness"]; witness { // it has no group, and so no tokens
			continue
		}
		token, ok := region["token"].(int64)
		if !ok {
			return 0, fmt.Errorf("the reply to PHONON.REGIONS %w", errReply)
		}
		last = max(last, token)
	}
	return last, nil
}
