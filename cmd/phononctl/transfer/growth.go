package transfer

import (
	"context"
	"slices"
)

// Growth is a sampled key. Bytes is its size, scaled up to all the keys that it represents.
type Growth struct {
	Key   string
	Bytes int64
}

type sampledKey struct {
	db int
	Growth
}

// sizeSample represents any number of keys by at most pageKeys of them, and preserves their total size. It takes a
// key every step bytes, so a large key represents itself.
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
	if s.keys = append(s.keys, k); len(s.keys) > pageKeys {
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
	growth, err := c.missing(ctx, keys)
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
		items, err := c.from.inspect(ctx, db, slices.DeleteFunc(sample, func(it item) bool { return !c.wanted(it.key) }))
		if err != nil {
			return nil, err
		}
		for _, it := range items {
			if it.size <= largeBytes { // do not scale up a large key: one outlier would inflate the estimate
				it.size = int64(float64(it.size) * scale)
			}
			keys = append(keys, sampledKey{db, Growth{it.key, it.size}})
		}
	}
	return keys, nil
}

// missing returns the keys that the target lacks, so that a copy can be repeated without capacity for a duplicate.
func (c *Copier) missing(ctx context.Context, keys []sampledKey) (growth []Growth, err error) {
	byDB := map[int][]item{}
	for _, k := range keys {
		byDB[k.db] = append(byDB[k.db], item{key: k.Key, size: k.Bytes})
	}
	err = c.retry(ctx, func() error {
		growth = nil
		for db, items := range byDB {
			if noSuchDB(c.to.db(c.target(db)).Ping(ctx).Err()) {
				continue
			}
			exists, err := c.exists(ctx, db, items)
			if err != nil {
				return err
			}
			for i, it := range items {
				switch n, err := exists[i].Result(); {
				case keyIsLong(err) || n > 0:
				case err != nil:
					return err
				default:
					growth = append(growth, Growth{it.key, it.size})
				}
			}
		}
		return nil
	})
	return growth, err
}

// sampleScans bounds the SCAN calls for the sample of a database, because a sparse table returns few keys for each.
const sampleScans = 10

// sample returns about one page of the keys of a database.
func (c *Copier) sample(ctx context.Context, db int) (keys []item, err error) {
	at := scanPosition{DB: db}
	for range sampleScans {
		var page []item
		if page, at.Cursor, err = c.from.page(ctx, at); err != nil {
			return nil, err
		}
		if keys = append(keys, page...); at.Cursor == 0 || len(keys) >= pageKeys {
			break
		}
	}
	return keys, nil
}
