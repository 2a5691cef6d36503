package transfer

import (
	"context"
	"slices"
)

// Growth is a sampled key that is missing in the target. Bytes is its size, scaled up to all the keys that it
// represents.
type Growth struct {
	Key   string
	Bytes int64
}

// sampleScans bounds the SCAN calls for the sample of a database, because a sparse table returns few keys for each.
const sampleScans = 10

// estimate extrapolates the target's growth from the first keys that SCAN returns in each database. Keys
// already in the target count as zero, so that a copy can be repeated without capacity for a duplicate.
func (c *Copier) estimate(ctx context.Context) (all []Growth, err error) {
	for _, db := range c.dbs {
		sample, err := c.from.sample(ctx, db)
		if err != nil {
			return nil, err
		}
		scale := max(float64(c.from.databases[db])/float64(max(len(sample), 1)), 1)
		items, err := c.from.inspect(ctx, db, slices.DeleteFunc(sample, func(key string) bool { return !c.wanted(key) }))
		if err != nil {
			return nil, err
		}
		exists, err := c.exists(ctx, db, items)
		if err != nil {
			return nil, err
		}
		for i, it := range items {
			switch n, err := exists[i].Result(); {
			case keyIsLong(err) || n > 0:
			case err != nil:
				return nil, err
			case it.size > largeBytes: // an outlier would multiply the estimate
				all = append(all, Growth{it.key, it.size})
			default:
				all = append(all, Growth{it.key, int64(float64(it.size) * scale)})
			}
		}
	}
	return all, nil
}

// sample returns about one page of the keys of a database.
func (m *endpoint) sample(ctx context.Context, db int) (keys []string, err error) {
	var cursor uint64
	for range sampleScans {
		var page []string
		if page, cursor, err = m.db(db).Scan(ctx, cursor, "", pageKeys).Result(); err != nil {
			return nil, err
		}
		if keys = append(keys, page...); cursor == 0 || len(keys) >= pageKeys {
			break
		}
	}
	return keys, nil
}

// prepare calls Options.Prepare.
func (c *Copier) prepare(ctx context.Context) error {
	if c.o.Prepare == nil {
		return nil
	}
	var growth []Growth
	err := c.retry(ctx, func() (err error) {
		growth, err = c.estimate(ctx)
		return err
	})
	if err != nil {
		return err
	}
	return c.o.Prepare(ctx, growth)
}
