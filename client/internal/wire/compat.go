package wire

import "github.com/redis/go-redis/v9"

// LegacyLacksCommand reports whether a call was rejected because some node's release does not support it.
func LegacyLacksCommand(err error) bool {
	return redis.HasErrorPrefix(err, "unknown command") || redis.HasErrorPrefix(err, "this command can be used when")
}
