// Package datatype has the commands of Redis's data types. They see the state only through [View] and [Tx], which
// package fsm implements, so they know nothing of the log, deadlines, locks or migrations. The values themselves are
// in the packages object, stream, geo and hyperloglog.
//
// Each type has a file that starts with the rows of its commands:
//
//	hash.go             HSET and the other hash commands
//	list.go             LPUSH and the other list commands
//	set.go              SADD and the other set commands, with unions and intersections
//	zset.go             sorted sets: adding, scores, ranks and pops
//	zset_range.go       ZRANGE, ZCOUNT, ZREMRANGEBYSCORE and whatever else takes a range
//	zset_algebra.go     ZUNION, ZINTER and ZDIFF
//	blocking.go         BLPOP, BLMOVE, BZPOPMIN and the other pops that wait, with their timeouts
//	stream.go           streams: adding, trimming, ranges and deleting
//	stream_read.go      XREAD and XREADGROUP
//	stream_group.go     XGROUP
//	stream_pending.go   XACK, XPENDING, XCLAIM and XAUTOCLAIM
//	stream_info.go      XINFO
//	geo.go              GEOADD, GEODIST, GEOHASH and GEOPOS; GEOSEARCH and GEORADIUS are in geo_search.go
//	bitmap.go           SETBIT, BITCOUNT, BITPOS and BITOP; BITFIELD is in bitfield.go
//	hyperloglog.go      PFADD, PFCOUNT and PFMERGE
//
// The commands of strings and of keys are in package fsm, because a string that SET NX has stored is also a lock.
//
// The other files serve all types:
//
//	state.go            View and Tx
//	charge.go           allocations that are charged to the command's meter
//	elements.go         scanning, sampling and removing elements, as in HSCAN, SRANDMEMBER and ZREM
//	encoding.go         the encoding that Redis would use for a collection
//	string.go           strings as bitmaps and HyperLogLogs use them, and their maximum length
//	image*.go           the Redis commands that copy a value to a mirror, whole or as a patch
//
// The tests run on a whole machine, so they are in package fsm: the transcripts in testdata, and redis_*_test.go.
package datatype
