package transfer

import (
	"context"
	"hash/maphash"
	"maps"
	"slices"
	"sync"

	"github.com/redis/go-redis/v9"
)

// This file finds the selected keys that only the target has. An earlier copy may have brought them, and the source
// deleted them since. They may as well be the target's own, so they are reported, and never deleted.

// Extra describes the selected keys that only the target has.
type Extra struct {
	Keys  int64     `json:"keys"`
	Names []KeyName `json:"names"` // at most maxExtraNames
}

// KeyName identifies a key of the target.
type KeyName struct {
	DB  int    `json:"db"`
	Key string `json:"key"`
}

// maxExtraNames bounds the memory for a target that holds much other data.
const maxExtraNames = 100_000

// Examples formats the first few names.
func (e Extra) Examples() (list []string) {
	for _, k := range e.Names[:min(len(e.Names), maxExamples)] {
		list = append(list, name(k.DB, k.Key))
	}
	return list
}

// keySet holds the hashes of names, because a file cannot be asked for a key, and its names may not fit into memory.
type keySet struct {
	seed   maphash.Seed
	mu     sync.Mutex
	hashes []uint64
}

func (s *keySet) add(k KeyName) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hashes = append(s.hashes, maphash.Comparable(s.seed, k))
}

// contains requires that the hashes are sorted.
func (s *keySet) contains(k KeyName) bool {
	_, found := slices.BinarySearch(s.hashes, maphash.Comparable(s.seed, k))
	return found
}

// noteSourceKey records during the comparison that the source has a key.
func (c *Copier) noteSourceKey(db int, key string) {
	if c.sourceKeys != nil {
		c.sourceKeys.add(KeyName{DB: c.target(db), Key: key})
	}
}

// compareAll compares the source's keys with the target's, and then looks for keys that only the target has.
func (c *Copier) compareAll(ctx context.Context) error {
	c.sourceKeys = &keySet{seed: maphash.MakeSeed()}
	if err := c.walk(ctx, c.comparePage); err != nil {
		return err
	}
	slices.Sort(c.sourceKeys.hashes)

	err := c.findExtra(ctx)
	switch forbidden := redis.HasErrorPrefix(err, "NOPERM") || redis.HasErrorPrefix(err, "unknown command"); {
	case !forbidden:
		return err
	case c.o.Existing == Replace:
		c.addGap("the target was not searched for keys that the source has deleted: %v", err)
	default:
		c.o.Log("The target was not searched for keys that the source lacks: " + err.Error())
	}
	return nil
}

func (c *Copier) findExtra(ctx context.Context) error {
	count := c.to.readInfo
	if c.to.phonond {
		count = c.to.countKeys
	}
	if err := c.retry(ctx, func() error { return count(ctx) }); err != nil {
		return err
	}
	targets := slices.Collect(maps.Values(c.o.Databases))
	for _, db := range slices.Sorted(maps.Keys(c.to.databases)) {
		for cursor, more := uint64(0), targets == nil || slices.Contains(targets, db); more; more = cursor != 0 {
			err := c.retry(ctx, func() error {
				keys, next, err := c.to.db(db).Scan(ctx, cursor, c.o.Match, pageKeys).Result()
				if err == nil {
					err = c.addExtra(ctx, db, keys)
				}
				if err == nil {
					cursor = next
				}
				return err
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// addExtra records those of the target's keys that the source lacks, unless they are about to expire too.
func (c *Copier) addExtra(ctx context.Context, db int, keys []string) error {
	keys = slices.DeleteFunc(keys, func(key string) bool {
		return !c.wanted(key) || c.sourceKeys.contains(KeyName{DB: db, Key: key}) || isTempKey.MatchString(key)
	})
	p := c.to.db(db).Pipeline()
	ttls := make([]*redis.Cmd, len(keys))
	for i, key := range keys {
		ttls[i] = p.Do(ctx, "pttl", key)
	}
	if _, err := p.Exec(ctx); err != nil {
		return err
	}
	for i, key := range keys {
		if ttl, _ := ttls[i].Int64(); ttl == -1 || ttl > tolerance {
			c.extra.Keys++
			if len(c.extra.Names) < maxExtraNames {
				c.extra.Names = append(c.extra.Names, KeyName{DB: db, Key: key})
			}
		}
	}
	return nil
}
