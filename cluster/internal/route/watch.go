package route

import (
	"context"
	"errors"

	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// keyVersion is the read that WATCH uses below the feature level of [fsm.Watch].
const keyVersion = "keyversion"

// Watch returns the current versions of keys for [Router.Exec], or an error reply.
func (r *Router) Watch(ctx context.Context, db int, keys [][]byte) ([]command.KeyVersion, resp.Value) {
	name := keyVersion
	if r.cfg.Metadata.Supports(feature.Attempts) {
		name = fsm.Watch
	}
	calls := []command.Call{r.callOn(name, db, keys...)}
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()

	address, recovery := "", r.lastRecovery()
	q, errReply, err := r.doUnit(ctx, unit{
		calls: calls,
		request: func(name string) (*request, resp.Value) {
			address = r.address(name)
			return &request{group: name, calls: calls, readOnly: readOnly(calls)}, resp.Value{}
		},
	})
	if failure, ok := errors.AsType[*Error](err); ok && failure.Maybe { // a registration has no effect that clients see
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

// canValidate reports whether the group with the given address can tell if a watched key has changed. After a recovery,
// replicas that are lost may have written the key, in any group that it has passed through.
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

// execEmpty executes a transaction without commands. It sends one read, because a redirect travels in a call's reply.
func (r *Router) execEmpty(ctx context.Context, watched []command.KeyVersion) resp.Value {
	if len(watched) > 0 {
		read := r.callOn(keyVersion, watched[0].DB, watched[0].Key)
		if reply := r.Exec(ctx, watched, []command.Call{read}); reply.Kind != resp.Array {
			return reply
		}
	}
	return resp.EmptyArray
}
