package route

import (
	"context"
	"errors"

	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// keyVersion is the read that returns the versions of keys without registering them.
const keyVersion = "keyversion"

// Watch returns the current versions of keys for [Router.Exec], or an error reply.
//
// The group registers the keys as watched, and returns a stamp for each: a version that stays valid if the key migrates
// to another group.
func (r *Router) Watch(ctx context.Context, db int, keys [][]byte) ([]command.KeyVersion, resp.Value) {
	calls := []command.Call{r.callOn(fsm.Watch, db, keys...)}
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()

	address, recovery := "", r.lastRecovery()
	q, errReply, err := r.doUnit(ctx, unit{
		calls: calls,
		request: func(name string) (*request, resp.Value) {
			address = r.address(name)
			return &request{group: name, calls: calls}, resp.Value{}
		},
	})
	// Clients cannot see whether a key is registered, so an unknown outcome is reported as a plain failure.
	if failure, ok := errors.AsType[*Error](err); ok && failure.Maybe {
		return nil, (&Error{Group: failure.Group, Cause: failure.Cause}).Reply()
	}
	switch {
	case q == nil:
		return nil, errReply
	case q.replies[0].IsError():
		return nil, q.replies[0]
	case len(q.replies[0].Elems) != len(keys):
		return nil, resp.ErrInternal
	}

	versions := make([]command.KeyVersion, len(keys))
	for i, v := range q.replies[0].Elems {
		versions[i] = command.KeyVersion{
			DB:       db,
			Key:      keys[i],
			Version:  uint64(v.Int),
			Group:    address,
			Recovery: recovery,
		}
	}
	return versions, resp.Value{}
}

func (r *Router) callOn(name string, db int, keys ...[]byte) command.Call {
	args := append([][]byte{[]byte(name)}, keys...)
	return command.Call{Spec: r.cfg.Commands.Lookup(args), DB: db, Args: args}
}

// canValidate reports whether the group with the given address can tell if a watched key has changed.
//
// A disaster recovery may lose writes, and gives the group a new address. So the group can tell if it has the address
// that WATCH saw. Otherwise the key may have migrated, which only a stamp survives. It may have passed through any
// group on its way, so no group may have been recovered since WATCH.
func (r *Router) canValidate(address string, w command.KeyVersion) bool {
	return w.Group == address || fsm.IsStamp(w.Version) && w.Recovery == r.lastRecovery()
}

// lastRecovery returns the number of the latest disaster recovery of a region's group, or 0.
func (r *Router) lastRecovery() (n uint64) {
	for _, name := range r.cfg.Metadata.Regions() {
		n = max(n, r.cfg.Metadata.Generation(name))
	}
	return n
}

// execEmpty executes a transaction without commands, which must still fail if a watched key has changed. If the keys
// have migrated, the group says so in the reply to a call. So execEmpty adds one harmless read, and drops its result.
func (r *Router) execEmpty(ctx context.Context, watched []command.KeyVersion) resp.Value {
	if len(watched) > 0 {
		read := r.callOn(keyVersion, watched[0].DB, watched[0].Key)
		if reply := r.Exec(ctx, watched, []command.Call{read}); reply.Kind != resp.Array {
			return reply
		}
	}
	return resp.EmptyArray
}
