package wire

import "github.com/redis/go-redis/v9"

// These replies have no prefix but ERR, so only their first words identify them.

// IsQueueFull reports whether a call was rejected because the resource's queue of completions is full.
func IsQueueFull(err error) bool { return redis.HasErrorPrefix(err, "too many generations") }

// IsSourceLimit reports whether AGG.ADD was rejected because the aggregator has no room for another source.
func IsSourceLimit(err error) bool { return redis.HasErrorPrefix(err, "too many sources") }

// IsTooOld reports whether a call was rejected because some or all of the nodes run an older release.
func IsTooOld(err error) bool {
	return redis.HasErrorPrefix(err, "unknown command") ||
		redis.HasErrorPrefix(err, "this command can be used when")
}
