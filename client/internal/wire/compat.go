package wire

import "github.com/redis/go-redis/v9"

// Up to 0.6.0, nodes and clients: these replies have no prefix but ERR, so only their first words identify them. Nodes
// keep sending them in that form, because released clients match the same words.

// IsQueueFull reports whether a call was rejected because the resource's queue of completions is full.
func IsQueueFull(err error) bool { return redis.HasErrorPrefix(err, "too many generations") }

// IsSourceLimit reports whether AGG.ADD was rejected because the aggregator has no room for another source.
func IsSourceLimit(err error) bool { return redis.HasErrorPrefix(err, "too many sources") }

// LegacyLacksCommand reports whether a call was rejected because some node's release does not support it.
func LegacyLacksCommand(err error) bool {
	return redis.HasErrorPrefix(err, "unknown command") || redis.HasErrorPrefix(err, "this command can be used when")
}

// LegacyLacksOption is like [LegacyLacksCommand] for a call with an option that a node may not know.
func LegacyLacksOption(err error) bool {
	return LegacyLacksCommand(err) || redis.HasErrorPrefix(err, "syntax error")
}
