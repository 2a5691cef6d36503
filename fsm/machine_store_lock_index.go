package fsm

import (
	"github.com/tidwall/btree"

	"phonond/fsm/internal/dict"
)

// lockIndex finds the keys of a database for which [record.isLock] is true. To save memory it stores only their hashes,
// so its methods take the database's keys. The zero value is empty.
type lockIndex struct{ hashes btree.Set[uint64] }

func (x *lockIndex) clone() *lockIndex { return &lockIndex{hashes: *x.hashes.Copy()} }

func (x *lockIndex) empty() bool { return x.hashes.Len() == 0 }

func (x *lockIndex) add(keys *dict.Dict[record], key string) {
	x.hashes.Insert(keys.Hasher.SumString(key))
}

// remove removes a lock that is still in keys. Its hash stays if another lock has it too.
func (x *lockIndex) remove(keys *dict.Dict[record], key string) {
	hash := keys.Hasher.SumString(key)
	if keys.Collides() {
		for other, e := range keys.WithHash(hash) {
			if other != key && e.isLock(other) {
				return
			}
		}
	}
	x.hashes.Delete(hash)
}

// scan is like [dict.Dict.Scan] on a dict that has only the locks.
func (x *lockIndex) scan(keys *dict.Dict[record], cursor uint64, count int, f func(string, record)) (next uint64) {
	x.hashes.Ascend(cursor, func(hash uint64) bool {
		if count <= 0 {
			next = hash
			return false
		}
		for key, e := range keys.WithHash(hash) {
			if e.isLock(key) {
				f(key, e)
				count--
			}
		}
		return true
	})
	return next
}
