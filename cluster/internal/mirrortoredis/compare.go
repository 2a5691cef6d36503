package mirrortoredis

import (
	"context"
	"errors"
	"slices"

	"github.com/redis/go-redis/v9"

	"phonond/fsm/changefeed"
	"phonond/redisproto/externalredis"
)

// difference describes how a key in the target differs from the cluster's.
type difference string

const (
	same      difference = ""
	missing   difference = "missing from the target"
	extra     difference = "should not be in the target"
	different difference = "the value differs"
	ttl       difference = "the time to live differs"
)

// ttlTolerance is the largest difference between two TTLs that counts as equal, in ms.
const ttlTolerance = 1000

// item is a key with its value.
type item struct {
	key   string
	image changefeed.Image
}

// differing compares keys against a target database and returns those that differ.
func (v *verifier) differing(ctx context.Context, to int, list []item) (map[string]difference, error) {
	found := map[string]difference{}
	for len(list) > 0 {
		// Read about verifyBytes of values per round trip, but at least one key.
		n := 0
		bytes := int64(0)
		for n < len(list) && (n == 0 || bytes < verifyBytes) {
			bytes += list[n].image.Bytes()
			n++
		}
		if err := v.compareAll(ctx, to, list[:n], found); err != nil {
			return nil, err
		}
		list = list[n:]
	}
	return found, nil
}

func (v *verifier) compareAll(ctx context.Context, to int, list []item, found map[string]difference) error {
	if slices.Contains(v.conn.missingDBs, to) {
		for _, it := range list {
			found[it.key] = missing
		}
		return nil
	}

	p := v.conn.redis.Pipeline()
	p.Do(ctx, "SELECT", to)
	clock := p.Time(ctx)
	left := make([]*redis.Cmd, len(list))
	values := make([]*redis.Cmd, len(list))
	for n, it := range list {
		key := v.mirror.cfg.Target.Prefix + it.key
		left[n] = p.Do(ctx, "PTTL", key)
		values[n] = p.Do(ctx, externalredis.Types[it.image.Type()].Read(key)...)
	}
	back := p.Do(ctx, "SELECT", v.conn.cursorDB)
	if _, err := p.Exec(ctx); err != nil && !externalredis.IsReply(err) {
		return err
	}
	if err := errors.Join(clock.Err(), back.Err()); err != nil {
		return classify(err)
	}

	for n, it := range list {
		ms, err := left[n].Int64()
		if err != nil {
			return classify(err)
		}
		// PTTL returns the remaining time in ms, -1 for a key without a TTL, and -2 for a missing key.
		expireAt := int64(0)
		if ms >= 0 {
			expireAt = clock.Val().UnixMilli() + ms
		}
		switch {
		case ms == -2:
			found[it.key] = missing
		case values[n].Err() != nil || !equal(it.image, values[n].Val()):
			found[it.key] = different
		case !sameExpiry(it.image.ExpireAt(), expireAt):
			found[it.key] = ttl
		}
	}
	return nil
}

// sameExpiry reports whether two expiry times count as equal. They are in Unix ms, or 0 for none.
func sameExpiry(a, b int64) bool {
	return (a == 0) == (b == 0) && max(a-b, b-a) <= ttlTolerance
}

// compareKey compares one key. If toCopy is false, it checks that the key is absent from the target.
func (v *verifier) compareKey(
	ctx context.Context,
	to int,
	key string,
	i changefeed.Image,
	toCopy bool,
) (difference, error) {
	if toCopy {
		found := map[string]difference{}
		err := v.compareAll(ctx, to, []item{{key: key, image: i}}, found)
		return found[key], err
	}
	there, err := v.conn.do(ctx, to, "EXISTS", v.mirror.cfg.Target.Prefix+key)
	if err != nil {
		return same, err
	}
	if n, _ := there.Int64(); n > 0 {
		return extra, nil
	}
	return same, nil
}

// equal reports whether a value is equal to the target's reply.
func equal(i changefeed.Image, reply any) bool {
	kind := i.Type()
	var ours []string
	for element, value := range i.Elements() {
		ours = append(ours, element)
		if kind == "hash" || kind == "zset" {
			ours = append(ours, value)
		}
	}
	return externalredis.Equal(kind, ours, externalredis.Texts(nil, reply))
}
