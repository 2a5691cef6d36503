package transfer

import (
	"context"

	"github.com/redis/go-redis/v9"
)

// source is what a copy reads: a server or an RDB file.
type source interface {
	// identity returns the name for messages, and an id that changes if the positions of pages become invalid.
	identity() (name, id string)
	// keyCounts returns the number of keys by database.
	keyCounts() map[int]int64
	// libraries returns the function libraries with their code.
	libraries(ctx context.Context) ([]redis.Library, error)
	// page returns the keys from a position on, and the cursor of the next page, which is 0 after the last.
	page(ctx context.Context, at scanPosition) (items []item, cursor uint64, err error)
	// inspect adds the types and sizes to items of a page. A key that no longer exists has an empty kind.
	inspect(ctx context.Context, db int, items []item) ([]item, error)
	// read returns the values and TTLs of keys.
	read(ctx context.Context, db int, items []item) ([]value, error)
	// readChunks reads a value in chunks and passes each to take, with its offset in elements (in bytes for a
	// string). The argument most limits string chunks, in bytes. A member of a set, hash or sorted set may appear
	// in two chunks.
	readChunks(ctx context.Context, db int, it item, most int64, take chunkFunc) error
	// length returns the number of elements of a value, or the length of a string.
	length(ctx context.Context, db int, it item) (int64, error)
	// readTTL returns a value without its elements.
	readTTL(ctx context.Context, db int, it item) (value, error)
	// withMemberTTLs returns those of the items, which have the type of how, in which a member has a TTL.
	withMemberTTLs(ctx context.Context, db int, how memberTTL, items []item) ([]item, error)
}
