package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"phonond/redisproto/externalredis"
)

// memberTTL describes the TTLs that the members of one type can have. phonond has none.
type memberTTL struct {
	kind, members, command string
	width                  int // number of elements per member
	query                  func(c redis.Cmdable, ctx context.Context, key string, members ...string) *redis.IntSliceCmd
}

var memberTTLs = []memberTTL{
	// Redis 7.4, Valkey 9
	{kind: "hash", members: "hash fields", command: "HPTTL", width: 2, query: redis.Cmdable.HPTTL},
	// Redis 8.12
	{kind: "set", members: "set members", command: "SPTTL", width: 1, query: redis.Cmdable.SPTTL},
}

// noteMemberTTLs counts the keys of a batch whose members lose their TTLs.
func (c *Copier) noteMemberTTLs(ctx context.Context, db int, batch []item, t *Tally) error {
	for _, how := range memberTTLs {
		items := slices.DeleteFunc(slices.Clone(batch), func(it item) bool { return it.kind != how.kind })
		found, err := c.from.withMemberTTLs(ctx, db, how, items)
		reason := how.members + " lose their TTLs"
		if isPermanent(err) {
			found = items
			reason = fmt.Sprintf("%s lose any TTLs, which cannot be checked because the source rejected %s",
				how.members, how.command)
		} else if err != nil {
			return err
		}
		for _, it := range found {
			t.Incomplete = count(t.Incomplete, Keys{Reason: reason, Keys: 1, Examples: []string{name(db, it.key)}})
		}
	}
	return nil
}

// probeMemberTTLs finds out which commands the server has. Its version does not tell: Valkey always reports 7.2.
func (m *endpoint) probeMemberTTLs(ctx context.Context) error {
	for _, how := range memberTTLs {
		err := how.query(m.db(0), ctx, "phononctl", "member").Err()
		if err != nil && !externalredis.IsReply(err) {
			return err
		}
		text := strings.ToLower(fmt.Sprint(err))
		if !strings.Contains(text, "unknown") && !strings.Contains(text, "support") {
			m.expiring = append(m.expiring, how.kind)
		}
	}
	return nil
}

// errFound ends the search in a large value.
var errFound = errors.New("a member has a TTL")

func (m *endpoint) withMemberTTLs(ctx context.Context, db int, how memberTTL, items []item) (found []item, err error) {
	if !slices.Contains(m.expiring, how.kind) || len(items) == 0 {
		return nil, nil
	}
	if it := items[0]; it.large { // it is alone in its batch
		err := m.readChunks(ctx, db, it, chunkBytes, func(_ int64, elems []string) (err error) {
			found, err = m.queryMemberTTLs(ctx, db, how, items, []value{{elems: elems}})
			if len(found) > 0 {
				return errFound
			}
			return err
		})
		if errors.Is(err, errFound) {
			err = nil
		}
		return found, err
	}

	values, err := m.read(ctx, db, items)
	if err != nil {
		return nil, err
	}
	return m.queryMemberTTLs(ctx, db, how, items, values)
}

// queryMemberTTLs returns the items in which one of the members in values has a TTL.
func (m *endpoint) queryMemberTTLs(
	ctx context.Context, db int, how memberTTL, items []item, values []value,
) (found []item, err error) {
	p := m.db(db).Pipeline()
	replies := make([]*redis.IntSliceCmd, len(items))
	for i, v := range values {
		var members []string
		for member := range slices.Chunk(v.elems, how.width) {
			members = append(members, member[0])
		}
		if len(members) > 0 {
			replies[i] = how.query(p, ctx, items[i].key, members...)
		}
	}
	if err := send(ctx, p); err != nil {
		return nil, err
	}

	for i, reply := range replies {
		if reply == nil {
			continue
		}
		ttls, err := reply.Result()
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(ttls, func(ttl int64) bool { return ttl >= 0 }) {
			found = append(found, items[i])
		}
	}
	return found, nil
}
