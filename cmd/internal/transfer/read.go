package transfer

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/cmd/internal/transfer/rdbfile"
	"phonond/redisproto/errprefix"
	"phonond/redisproto/externalredis"
)

// A batch holds at most batchBytes, unless it is a single large value. A value over largeBytes is read in
// chunks.
const (
	batchBytes = 2 << 20
	largeBytes = 512 << 10
)

// item is a key of the source whose value has not been read yet.
type item struct {
	key, kind string
	size      int64          // estimated size of the value, in bytes
	large     bool           // the value is read in chunks
	entry     *rdbfile.Entry // nil unless the source is a file
}

func (m *endpoint) page(ctx context.Context, at scanPosition) (items []item, cursor uint64, err error) {
	keys, cursor, err := m.db(at.DB).Scan(ctx, at.Cursor, "", pageKeys).Result()
	for _, k := range keys {
		items = append(items, item{key: k})
	}
	return items, cursor, err
}

func (m *endpoint) inspect(ctx context.Context, db int, items []item) ([]item, error) {
	p := m.db(db).Pipeline()
	types := make([]*redis.StatusCmd, len(items))
	sizes := make([]*redis.IntCmd, len(items))
	for i, it := range items {
		types[i] = p.Type(ctx, it.key)
		if m.sizes {
			sizes[i] = p.MemoryUsage(ctx, it.key)
		}
	}
	if err := send(ctx, p); err != nil {
		return nil, err
	}

	for i, it := range items {
		kind, err := types[i].Result()
		if err != nil {
			return nil, err
		}
		if kind == "none" {
			kind = ""
		}
		items[i].kind = kind
		if m.sizes {
			items[i].size = sizes[i].Val()
		} else if how, ok := externalredis.Types[kind]; ok {
			sizes[i] = redis.NewIntCmd(ctx, how.Length, it.key)
			p.Process(ctx, sizes[i])
		}
	}
	if m.sizes {
		return items, nil
	}

	// Redis before 4.0 has no MEMORY USAGE: estimate the size from the length.
	if err := send(ctx, p); err != nil {
		return nil, err
	}
	for i, length := range sizes {
		const element = 64
		if length == nil {
			continue
		}
		items[i].size = length.Val()
		if items[i].kind != "string" {
			items[i].size *= element
		}
	}
	return items, nil
}

// errChanged is returned when a key changed during an attempt, which must then be retried.
var errChanged = errors.New("a key has changed while it was copied or compared")

// read uses one transaction if the server is a standalone Redis.
func (m *endpoint) read(ctx context.Context, db int, items []item) ([]value, error) {
	p := m.db(db).TxPipeline()
	if m.phonond || m.cluster { // a transaction cannot span groups or slots, and one per key would be slow
		p = m.db(db).Pipeline()
	}
	replies := make([]redis.Cmder, len(items))
	dumps := make([]*redis.StringCmd, len(items))
	ttls := make([]*redis.IntCmd, len(items))
	for i, it := range items {
		replies[i] = readCommand(ctx, it)
		p.Process(ctx, replies[i])
		if it.kind == "stream" {
			dumps[i] = p.Dump(ctx, it.key)
		}
		ttls[i] = redis.NewIntCmd(ctx, "pttl", it.key)
		p.Process(ctx, ttls[i])
	}
	asked := time.Now()
	if err := send(ctx, p); err != nil {
		return nil, err
	}

	values := make([]value, len(items))
	now := time.Now()
	for i, it := range items {
		err := replies[i].Err()
		v := value{kind: it.kind, elems: elements(replies[i]), at: now, late: now.Sub(asked).Milliseconds()}
		if it.kind == "stream" {
			v.elems = append(v.elems, "") // an empty stream is a value, too
		}
		if err == nil && dumps[i] != nil {
			v.dumped, err = dumps[i].Result()
		}
		if err == nil {
			v.ttl, err = ttls[i].Result()
		}
		// PTTL replies -2 for a missing key. A key that has vanished keeps the zero value in the result.
		vanished := err == nil && (len(v.elems) == 0 || v.ttl == -2 || remaining(v.ttl, now) <= 0)
		switch {
		case errprefix.KeyTooLong.Matches(err):
			values[i] = value{kind: noSuchKey, ttl: -1}
			continue
		case errors.Is(err, redis.Nil), vanished:
			continue
		case redis.HasErrorPrefix(err, "WRONGTYPE"):
			return nil, errChanged
		case err != nil:
			return nil, err
		}
		values[i] = v
	}
	return values, m.refreshTTLs(ctx, db, items, values)
}

// readCommand returns the command that reads a whole value. A flat array is decoded as strings, which saves an
// allocation and a copy per element.
func readCommand(ctx context.Context, it item) redis.Cmder {
	args := externalredis.Types[it.kind].Read(it.key)
	if it.kind == "string" || it.kind == "stream" {
		return redis.NewCmd(ctx, args...)
	}
	return redis.NewStringSliceCmd(ctx, args...)
}

// elements returns the strings in the reply to a [readCommand].
func elements(cmd redis.Cmder) []string {
	if flat, ok := cmd.(*redis.StringSliceCmd); ok {
		return flat.Val()
	}
	return externalredis.Texts(nil, cmd.(*redis.Cmd).Val())
}

func (m *endpoint) length(ctx context.Context, db int, it item) (int64, error) {
	return m.db(db).Do(ctx, externalredis.Types[it.kind].Length, it.key).Int64()
}

func (m *endpoint) readTTL(ctx context.Context, db int, it item) (value, error) {
	// A TTL that is marked as infinitely stale makes refreshTTLs read it.
	v := []value{{kind: it.kind, late: math.MaxInt64}}
	err := m.refreshTTLs(ctx, db, []item{it}, v)
	return v[0], err
}

// maxTTLLatency is the longest round trip, in ms, for which a TTL reading counts as accurate.
const maxTTLLatency = 100

// refreshTTLs rereads only the TTLs if the reply with the values was slow, since the copied keys would
// otherwise expire late by that delay. It keeps the fastest of several replies.
func (m *endpoint) refreshTTLs(ctx context.Context, db int, items []item, values []value) error {
	var expiring []int // indexes of the values that have a TTL
	late := int64(0)
	for i, v := range values {
		if v.ttl >= 0 && v.kind != "" {
			expiring = append(expiring, i)
			late = v.late
		}
	}

	for try := 0; try < clockTries && late > maxTTLLatency && len(expiring) > 0; try++ {
		p := m.db(db).Pipeline()
		ttls := make([]*redis.IntCmd, len(expiring))
		for i, at := range expiring {
			ttls[i] = redis.NewIntCmd(ctx, "pttl", items[at].key)
			p.Process(ctx, ttls[i])
		}
		asked := time.Now()
		if err := send(ctx, p); err != nil {
			return err
		}
		now := time.Now()
		if now.Sub(asked).Milliseconds() >= late {
			continue
		}

		late = now.Sub(asked).Milliseconds()
		for i, at := range expiring {
			ttl, err := ttls[i].Result()
			if err != nil {
				return err
			}
			values[at].ttl = ttl
			values[at].at = now
			values[at].late = late
			if ttl == -2 {
				values[at] = value{} // the key has expired, or was deleted
			}
		}
		expiring = slices.DeleteFunc(expiring, func(at int) bool { return values[at].ttl < 0 || values[at].kind == "" })
	}
	return nil
}

// Limits of a chunk of a large value. chunkBytes is approximate.
const (
	chunkBytes    = 512 << 10
	chunkElements = 2000
)

func (m *endpoint) readChunks(ctx context.Context, db int, it item, most int64, take chunkFunc) error {
	c := m.db(db)
	how := externalredis.Types[it.kind]
	length, err := m.length(ctx, db, it)
	if err != nil || length == 0 {
		return err
	}

	// count is the size of a chunk: in bytes for a string, and otherwise the number of elements of average size that
	// make up chunkBytes.
	count := min(chunkBytes, most)
	if it.kind != "string" {
		count = min(max(length*chunkBytes/max(it.size, 1), 1), chunkElements)
	}

	cursor := uint64(0)
	at := int64(0)
	for {
		var elems []string
		switch it.kind {
		case "string":
			var text string
			text, err = c.GetRange(ctx, it.key, at, at+count-1).Result()
			if text != "" {
				elems = []string{text}
			}
		case "list":
			elems, err = c.LRange(ctx, it.key, at, at+count-1).Result()
		default:
			scan := redis.NewScanCmd(ctx, nil, how.Scan, it.key, cursor, "count", count)
			c.Process(ctx, scan)
			elems, cursor, err = scan.Result()
		}
		if it.kind == "zset" {
			externalredis.TidyScores(elems)
		}
		switch {
		case redis.HasErrorPrefix(err, "WRONGTYPE"):
			return errChanged
		case err != nil:
			return err
		}
		if len(elems) > 0 {
			if err := take(at, elems); err != nil {
				return err
			}
			if it.kind == "string" {
				at += int64(len(elems[0]))
			} else {
				at += int64(len(elems))
			}
		}

		finished := len(elems) == 0 || at >= length
		if how.Scan != "" {
			finished = cursor == 0
		}
		if finished {
			return ctx.Err()
		}
	}
}
