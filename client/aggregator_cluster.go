package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/redis/go-redis/v9"

	"phonond/client/internal/wire"
)

// The destinations of an aggregator.
const (
	tableDestination     = "table:" // followed by the table's name
	storeDestination     = "store"
	unguardedDestination = "unguarded"
)

// errUndeclared marks the error of a declaration, in place of the replies to the commands that it has held up.
var errUndeclared = errors.New("client: the aggregator is not declared")

// aggregatorCluster sends the commands of one aggregator.
type aggregatorCluster struct {
	c      *Client
	schema *schema
	report func(error)
	// destination says where this process stores or reads the rows, as AGG.BIND takes it. It is empty if the process only
	// adds. The cluster refuses a process whose destination is not that of the others.
	destination string
	// bindingKey is the reply to AGG.BIND, which selects the related rows of the guard's table.
	bindingKey atomic.Int64

	declared atomic.Bool
	// confirm adds CONFIRM to the declaration. A cluster that does not know the aggregator may have lost it, so that
	// the database has later positions than the cluster. With CONFIRM, sources wait until a storing process has
	// reported those positions. It is set if this process stores, or has declared the aggregator before.
	confirm atomic.Bool

	verdicts verdicts
}

// declare makes one attempt to declare the aggregator and its destination, unless that is done.
func (a *aggregatorCluster) declare(ctx context.Context) error {
	if a.declared.Load() {
		return nil
	}
	args := []any{"AGG.DECLARE", a.schema.name}
	for _, c := range a.schema.columns {
		args = append(args, c.name, c.operator.String())
	}
	if a.confirm.Load() {
		args = append(args, "CONFIRM")
	}

	_, err := a.c.doCancelable(ctx, args...)
	if err == nil && a.destination != "" {
		var key int64
		if key, err = wire.Number(a.c.doCancelable(ctx, "AGG.BIND", a.schema.name, a.destination)); err == nil {
			a.bindingKey.Store(key)
		}
	}
	switch err = classifyAggregatorError(err); {
	case isUnavailable(err):
		return withOutcome(ErrNotApplied, err)
	case errors.Is(err, ErrMismatch), errors.Is(err, ErrConfig):
		return err
	case err != nil:
		return fmt.Errorf("%w: cannot declare the aggregator %s: %w", ErrConfig, a.schema.name, err)
	}
	a.confirm.Store(true)
	a.declared.Store(true)
	return nil
}

// pipeline sends commands once, after declaring the aggregator if necessary.
func (a *aggregatorCluster) pipeline(ctx context.Context, commands [][]any) []result {
	if err := a.declare(ctx); err != nil {
		return slices.Repeat([]result{{err: markedError{error: err, mark: errUndeclared}}}, len(commands))
	}
	results := a.c.pipeline(ctx, commands)
	for i, r := range results {
		if redis.HasErrorPrefix(r.err, "NOAGGREGATOR") { // the cluster has lost it
			a.declared.Store(false)
		}
		results[i].err = classifyAggregatorError(r.err)
	}
	return results
}

// classifyAggregatorError gives an error reply its kind. A temporary refusal is [ErrNotApplied], so that callers retry.
func classifyAggregatorError(err error) error {
	is := func(prefix string) bool { return redis.HasErrorPrefix(err, prefix) }
	switch {
	case err == nil:
	case is("NOAGGREGATOR"), is("UNCONFIRMED"), is("OOM"):
		return fmt.Errorf("%w: %w", ErrNotApplied, err)
	case is("MISMATCH"):
		return markedError{error: err, mark: ErrMismatch}
	case wire.IsTooOld(err):
		return fmt.Errorf("%w: the cluster's release is too old for this client; finish the upgrade of the nodes first: %w",
			ErrConfig, err)
	}
	return err
}

// call sends an idempotent command about the aggregator until the cluster replies, for up to [Config.Timeout].
func (a *aggregatorCluster) call(ctx context.Context, name string, args ...any) (any, error) {
	command := append([]any{name, a.schema.name}, args...)
	var unconfirmed, refusal error
	reply, err := a.c.retryWithTimeout(ctx, func(ctx context.Context) (any, error) {
		r := a.pipeline(ctx, [][]any{command})[0]
		if redis.HasErrorPrefix(r.err, "UNCONFIRMED") {
			unconfirmed = r.err
			if refusal = a.verdicts.refused(ctx); refusal != nil { // waiting is pointless
				return nil, nil
			}
		} else if unconfirmed != nil && isUnavailable(r.err) && ctx.Err() != nil {
			return nil, unconfirmed // it says more than the deadline, which has cut off the last try
		}
		return r.value, r.err
	})
	if refusal != nil {
		return nil, withOutcome(ErrNotApplied, refusal)
	}
	return reply, a.explain(ctx, err)
}

// incarnation returns a number that changes whenever the sources' positions may have gone back.
func (a *aggregatorCluster) incarnation(ctx context.Context) (int64, error) {
	return wire.Number(a.call(ctx, "AGG.INCARNATION"))
}
