package client

import (
	"fmt"
	"log/slog"

	"phonond/client/internal/wire"
)

// Up to 0.4.0: nodes lack aggregators.
func legacyDeclareError(err error) error {
	return fmt.Errorf("%w: aggregators need phonond 0.5.0 or later on all nodes: %w", ErrConfig, err)
}

// Up to 0.5.0: nodes lack AGG.GET.
func legacyGetError(err error) error {
	return fmt.Errorf("%w: Get needs phonond 0.6.0 or later on all nodes: %w", ErrConfig, err)
}

// Up to 0.5.0: nodes lack the option TYPES of AGG.ADD.
func legacyTypesError(err error) error {
	return fmt.Errorf("%w: structs as keys, UUIDs, times, dates and decimals need phonond 0.6.0 or later "+
		"on all nodes: %w", ErrConfig, err)
}

// legacyLacksOptional reports whether a node lacks an optional command. That is not remembered, because the cluster may
// be upgraded at any time.
//
// Up to 0.5.0: nodes lack AGG.CHECK, AGG.INCARNATION and AGG.PEEK. Up to 0.6.0: they lack AGG.DEFER.
func legacyLacksOptional(err error) bool { return wire.LegacyLacksCommand(err) }

// legacyIsStored judges a guard without the cluster's verdict. It cannot tell another cluster's guard from this one's
// before a recovery.
//
// Up to 0.5.0: nodes lack AGG.CHECK, and users created for them may not run it.
func (a *rowsAttempt[K, V]) legacyIsStored(tx *guardedTx) bool {
	last := max(tx.generation, -tx.generation)
	if last > a.fence && a.positions != nil && !a.warnedAhead.Swap(true) {
		slog.Warn("phonond: the guard in phonond_aggregators is ahead of the cluster, so rows are skipped as stored; "+
			"unless the cluster was recovered or restored, another cluster has written this database",
			"name", a.cluster.schema.name, "guard", last, "generation", a.oldest)
	}
	return last >= a.oldest
}
