package transfer

import (
	"context"
	"errors"
	"slices"

	"github.com/redis/go-redis/v9"

	"phonond/fsm"
	"phonond/redisproto/errprefix"
	"phonond/redisproto/externalredis"
)

// Growth is a sampled key. Bytes is the memory that it adds to a cluster, scaled up to all the keys that it represents.
type Growth struct {
	Key   string
	Bytes int64
}

type sampledKey struct {
	db  int
	own int64 // the memory of this key alone, or 0 if the estimate is too rough to compare with an existing value
	Growth
}

// sizeSample represents any number of keys by at most pageKeys of them, and preserves their total size.
//
// Consecutive keys are merged into one sample until it has step bytes. The sample takes the name of the last of them,
// so a key of at least step bytes appears under its own name. When there are too many samples, step grows, and they are
// merged again in the same way.
type sizeSample struct {
	keys        []sampledKey
	step, total int64
}

func (s *sizeSample) add(k sampledKey) {
	s.total += k.Bytes
	if last := len(s.keys) - 1; last >= 0 && s.keys[last].Bytes < s.step {
		k.Bytes += s.keys[last].Bytes
		s.keys = s.keys[:last]
	}
	s.keys = append(s.keys, k)
	if len(s.keys) > pageKeys {
		keys := s.keys
		*s = sizeSample{step: 2*s.total/pageKeys + 1} // leaves at most half as many
		for _, k := range keys {
			s.add(k)
		}
	}
}

// prepare calls Options.Prepare.
func (c *Copier) prepare(ctx context.Context) error {
	if c.o.Prepare == nil {
		return nil
	}
	var keys []sampledKey
	err := c.retry(ctx, func() (err error) {
		keys, err = c.estimate(ctx)
		return err
	})
	if err != nil {
		return err
	}
	growth, err := c.growth(ctx, keys)
	if err != nil {
		return err
	}
	return c.o.Prepare(ctx, growth)
}

// estimate samples the keys to copy. The size of a server is extrapolated from the first keys of each database.
func (c *Copier) estimate(ctx context.Context) (keys []sampledKey, err error) {
	if f, ok := c.from.(*fileSource); ok {
		return f.sizes, nil
	}

	counts := c.from.keyCounts()
	for _, db := range c.dbs {
		sample, err := c.sample(ctx, db)
		if err != nil {
			return nil, err
		}
		scale := max(float64(counts[db])/float64(max(len(sample), 1)), 1)
		wanted := slices.DeleteFunc(sample, func(it item) bool { return !c.wanted(it.key) })
		items, err := c.from.inspect(ctx, db, wanted)
		if err != nil {
			return nil, err
		}
		sizes, err := c.from.(*endpoint).memoryInCluster(ctx, db, items)
		if err != nil {
			return nil, err
		}
		for i, it := range items {
			if it.size <= largeBytes { // do not scale up a large key: one outlier would inflate the estimate
				sizes[i] = int64(float64(sizes[i]) * scale)
			}
			keys = append(keys, sampledKey{db: db, Growth: Growth{Key: it.key, Bytes: sizes[i]}})
		}
	}
	return keys, nil
}

// memoryInCluster estimates the memory that inspected items take in a cluster: what they take in this server, or, for
// the compact encodings of Redis, the overhead of their members.
func (m *endpoint) memoryInCluster(ctx context.Context, db int, items []item) ([]int64, error) {
	p := m.db(db).Pipeline()
	lengths := map[int]*redis.Cmd{}
	for i, it := range items {
		if how, ok := externalredis.Types[it.kind]; ok {
			lengths[i] = p.Do(ctx, how.Length, it.key)
		}
	}
	sizes := make([]int64, len(items))
	err := send(ctx, p)
	for i, reply := range lengths {
		length, _ := reply.Int64() // without it, the size in this server counts
		sizes[i] = max(items[i].size, fsm.EstimateMemory(items[i].key, items[i].kind, length, 0, false))
	}
	return sizes, err
}

// growth returns what the keys add to the target, so that a copy can be repeated without capacity for a duplicate.
// A key that the target has counts only if it is replaced from a file, and then by as much as its value grows.
func (c *Copier) growth(ctx context.Context, keys []sampledKey) (all []Growth, err error) {
	byDB := map[int][]sampledKey{}
	for _, k := range keys {
		byDB[k.db] = append(byDB[k.db], k)
	}
	for db, keys := range byDB {
		var growth []Growth
		err := c.retry(ctx, func() (err error) {
			growth, err = c.growthIn(ctx, c.to.db(c.target(db)), keys)
			return err
		})
		if err != nil {
			return nil, err
		}
		all = append(all, growth...)
	}
	return all, nil
}

func (c *Copier) growthIn(ctx context.Context, db *redis.Client, keys []sampledKey) (growth []Growth, _ error) {
	if externalredis.IsNoSuchDB(db.Ping(ctx).Err()) {
		return nil, nil
	}

	p := db.Pipeline()
	replies := make([]*redis.IntCmd, len(keys))
	measure := c.o.Existing == Replace && c.to.sizes
	for i, k := range keys {
		if measure {
			replies[i] = p.MemoryUsage(ctx, k.Key)
		} else {
			replies[i] = p.Exists(ctx, k.Key)
		}
	}
	if err := send(ctx, p); err != nil {
		return nil, err
	}

	for i, k := range keys {
		n, err := replies[i].Result()
		switch {
		case errprefix.KeyTooLong.Matches(err):
		case err != nil && !errors.Is(err, redis.Nil):
			return nil, err
		case n == 0: // the target lacks the key, according to either command
			growth = append(growth, k.Growth)
		case measure && k.own > n+n/8: // a smaller difference may be an error of the estimate
			// The value grows from n to k.own bytes. Assume that all keys that it represents grow in proportion.
			growth = append(growth, Growth{
				Key:   k.Key,
				Bytes: int64(float64(k.Bytes) / float64(k.own) * float64(k.own-n)),
			})
		}
	}
	return growth, nil
}

// sampleScans bounds the SCAN calls for the sample of a database, because a sparse table returns few keys for each.
const sampleScans = 10

// sample returns about one page of the keys of a database.
func (c *Copier) sample(ctx context.Context, db int) (keys []item, err error) {
	at := scanPosition{DB: db}
	for range sampleScans {
		var page []item
		page, at.Cursor, err = c.from.page(ctx, at)
		if err != nil {
			return nil, err
		}
		keys = append(keys, page...)
		if at.Cursor == 0 || len(keys) >= pageKeys {
			break
		}
	}
	return keys, nil
}
