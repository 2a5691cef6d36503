package transfer

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/cmd/internal/infile"
	"phonond/cmd/internal/transfer/rdbfile"
)

// errFile is returned when the RDB file cannot be read after it was checked.
var errFile = errors.New("cannot read the file")

// fileSource is an RDB file. Its cursors are offsets.
type fileSource struct {
	*rdbfile.File
	file   *infile.File
	sizes  []sampledKey
	target *endpoint // keys expire by its clock, as they do in a Redis that loads the file
	// asOf is the Unix time, in ms, at which hash fields count as expired. It is constant, so that the copy and the
	// comparison see the same fields.
	asOf int64
}

func (f *fileSource) identity() (name, id string) {
	size := f.file.Size()
	if f.file.Streamed() {
		size = f.End
	}
	return f.file.Name(), fmt.Sprintf("rdb-%d-%016x", size, f.Checksum)
}

func (f *fileSource) keyCounts() map[int]int64 {
	counts := map[int]int64{}
	for n, db := range f.Databases {
		counts[n] = db.Keys
	}
	return counts
}

func (f *fileSource) libraries(context.Context) (list []redis.Library, _ error) {
	for _, code := range f.Libraries {
		l := redis.Library{Code: code}
		shebang, _, _ := strings.Cut(code, "\n") // "#!lua name=NAME"
		for word := range strings.FieldsSeq(shebang) {
			if key, name, _ := strings.Cut(word, "="); strings.EqualFold(key, "name") {
				l.Name = strings.Trim(name, `"'`)
			}
		}
		list = append(list, l)
	}
	return list, nil
}

// result returns the error of a read, or an error if the file has been overwritten since it was checked. Redis itself
// replaces the file by a rename, which does not affect an open one.
func (f *fileSource) result(err error) error {
	if f.file.Modified() {
		return fmt.Errorf("%w %s: it was modified during the import", errFile, f.file.Name())
	}
	return err
}

// filePageBytes bounds a page, which holds the values of its keys.
const filePageBytes = 1 << 20

func (f *fileSource) page(_ context.Context, at scanPosition) (items []item, cursor uint64, err error) {
	db := f.Databases[at.DB]
	var size int64
	err = f.Scan(at.DB, max(int64(at.Cursor), db.Start), f.asOf, func(e *rdbfile.Entry) bool {
		items = append(items, item{key: e.Key, entry: e})
		size += e.Size
		cursor = uint64(e.End)
		return len(items) < pageKeys && size < filePageBytes
	})
	if cursor == uint64(db.End) {
		cursor = 0
	}
	return items, cursor, f.result(err)
}

func (f *fileSource) inspect(ctx context.Context, _ int, items []item) ([]item, error) {
	now, err := f.target.now(ctx)
	for i, it := range items {
		items[i].kind = valueAt(it.entry, now).kind
		items[i].size = it.entry.Size
	}
	return items, err
}

// valueAt returns an entry's value at the target's time now, without its elements.
func valueAt(e *rdbfile.Entry, now time.Time) value {
	empty := e.Length == 0 && (e.Type == "list" || e.Type == "set" || e.Type == "zset" || e.Type == "hash")
	switch {
	case empty:
		return value{}
	case e.Expires == rdbfile.NoExpiry:
		return value{kind: e.Type, ttl: -1}
	case e.Expires <= now.UnixMilli():
		return value{}
	}
	return value{kind: e.Type, ttl: e.Expires - now.UnixMilli(), at: time.Now(), expires: e.Expires}
}

func (f *fileSource) readTTL(ctx context.Context, _ int, it item) (value, error) {
	now, err := f.target.now(ctx)
	return valueAt(it.entry, now), err
}

func (f *fileSource) read(ctx context.Context, db int, items []item) ([]value, error) {
	values := make([]value, len(items))
	for i, it := range items {
		v, err := f.readTTL(ctx, db, it)
		if err == nil && v.kind != "" {
			err = f.load(it.entry, &v)
		}
		if err != nil {
			return nil, f.result(err)
		}
		values[i] = v
	}
	return values, f.result(nil)
}

// load adds the contents to a value.
func (f *fileSource) load(e *rdbfile.Entry, v *value) error {
	v.elems = e.Elements
	if v.elems == nil { // an entry does not hold a large value, so read it from the file
		err := f.Walk(e, func(s string) error {
			v.elems = append(v.elems, s)
			return nil
		})
		if err != nil {
			return err
		}
	}
	if v.kind != "stream" {
		return nil
	}
	v.elems = append(v.elems, "") // endpoint.read adds the same element, to tell an empty stream from no key
	dump, err := f.Dump(e)
	v.dumped = string(dump)
	return err
}

func (f *fileSource) readChunks(ctx context.Context, db int, it item, most int64, take chunkFunc) error {
	if v, err := f.readTTL(ctx, db, it); err != nil || v.kind == "" {
		return err
	}

	var chunk []string
	at, size := int64(0), 0
	flush := func() error {
		if len(chunk) == 0 {
			return nil
		}
		err := take(at, chunk)
		at += int64(len(chunk))
		chunk = nil
		size = 0
		return err
	}

	err := f.Walk(it.entry, func(s string) error {
		if it.kind == "string" {
			return splitString(s, min(chunkBytes, most), take)
		}
		chunk = append(chunk, s)
		size += len(s)
		full := len(chunk) >= chunkElements || size >= chunkBytes
		if len(chunk)%2 == 0 && full { // never split a pair
			return flush()
		}
		return nil
	})
	if err == nil {
		err = flush()
	}
	return f.result(err)
}

// splitString passes s to take in chunks of n bytes.
func splitString(s string, n int64, take chunkFunc) error {
	for at, end := int64(0), int64(len(s)); at < end; at += n {
		if err := take(at, []string{s[at:min(at+n, end)]}); err != nil {
			return err
		}
	}
	return nil
}

func (f *fileSource) length(_ context.Context, _ int, it item) (int64, error) {
	return it.entry.Length, nil
}

func (f *fileSource) withMemberTTLs(_ context.Context, _ int, _ memberTTL, items []item) (found []item, _ error) {
	for _, it := range items {
		if it.entry.FieldsExpire {
			found = append(found, it)
		}
	}
	return found, nil
}
