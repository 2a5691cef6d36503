package transfer

import (
	"context"
	"errors"
	"slices"

	"github.com/redis/go-redis/v9"

	"phonond/redisproto/externalredis"
)

// This file finds hash fields with TTLs, which Redis 7.4 and Valkey 9 have and phonond lacks.

const reasonFieldTTLs = "hash fields lose their TTLs"

// noteFieldTTLs counts the hashes of a batch whose fields lose their TTLs.
func (c *Copier) noteFieldTTLs(ctx context.Context, db int, items []item, t *Tally) error {
	hashes := slices.DeleteFunc(slices.Clone(items), func(it item) bool { return it.kind != "hash" })
	keys, err := c.from.withFieldTTLs(ctx, db, hashes)
	for _, key := range keys {
		t.Incomplete = count(t.Incomplete, Keys{reasonFieldTTLs, 1, []string{name(db, key)}})
	}
	return err
}

// probeFieldTTLs finds out whether the server has HPTTL. Its version does not tell: Valkey always reports 7.2.
func (m *endpoint) probeFieldTTLs(ctx context.Context, log func(string)) error {
	switch err := m.db(0).HPTTL(ctx, "phononctl", "field").Err(); {
	case err == nil || errors.Is(err, redis.Nil) || redis.HasErrorPrefix(err, "WRONGTYPE") || redis.HasErrorPrefix(err, "MOVED"):
		m.fieldTTLs = true
	case !externalredis.IsReply(err):
		return err
	case !redis.HasErrorPrefix(err, "unknown command"):
		log("Hash fields lose their TTLs, and the hashes cannot be named, because the source rejected HPTTL: " + err.Error())
	}
	return nil
}

// errFound ends the search in a large hash.
var errFound = errors.New("a field has a TTL")

func (m *endpoint) withFieldTTLs(ctx context.Context, db int, hashes []item) (keys []string, err error) {
	if !m.fieldTTLs || len(hashes) == 0 {
		return nil, nil
	}
	if it := hashes[0]; it.large { // it is alone in its batch
		err := m.readChunks(ctx, db, it, chunkBytes, func(_ int64, elems []string) (err error) {
			if keys, err = m.queryFieldTTLs(ctx, db, hashes, []value{{elems: elems}}); len(keys) > 0 {
				return errFound
			}
			return err
		})
		if errors.Is(err, errFound) {
			err = nil
		}
		return keys, err
	}
	values, err := m.read(ctx, db, hashes)
	if err != nil {
		return nil, err
	}
	return m.queryFieldTTLs(ctx, db, hashes, values)
}

// queryFieldTTLs returns the keys of the hashes in which one of the fields in values has a TTL.
func (m *endpoint) queryFieldTTLs(ctx context.Context, db int, hashes []item, values []value) (keys []string, err error) {
	p, replies := m.db(db).Pipeline(), make([]*redis.IntSliceCmd, len(hashes))
	for i, v := range values {
		var fields []string
		for pair := range slices.Chunk(v.elems, 2) {
			fields = append(fields, pair[0])
		}
		if len(fields) > 0 {
			replies[i] = p.HPTTL(ctx, hashes[i].key, fields...)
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
			keys = append(keys, hashes[i].key)
		}
	}
	return keys, nil
}
