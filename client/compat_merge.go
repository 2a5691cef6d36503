package client

import (
	"context"
	"time"

	"phonond/client/internal/wire"
)

// Up to 0.4.0: nodes lack some options of REF.MERGE, or the command itself.

// legacyDialect is the form of REF.MERGE that an attempt uses. It depends on the cluster's release and on the user's
// permissions. Each dialect includes the features of the one before it.
type legacyDialect int

const (
	dialectEmulated legacyDialect = iota + 1 // up to 0.2.1: a transaction; see [Client.emulateMerge]
	dialectBasic                             // 0.3.0: TYPE and COMPLETE
	dialectOptions                           // 0.4.0: MAXAGE, NOCLAIM and SPLIT
	dialectCoalesce                          // COALESCE, which the cluster may yet refuse
	dialectOverride                          // the digest "*", once the cluster has accepted COALESCE
)

// legacyProbeDialect returns the highest dialect that the cluster supports, up to dialectOptions. The others have no probe.
func (c *Client) legacyProbeDialect(ctx context.Context, resource string) (legacyDialect, error) {
	native, err := c.supportsMerge(ctx, resource)
	if !native {
		return dialectEmulated, err
	}
	hasOptions, err := c.supportsMergeOptions(ctx, resource)
	if !hasOptions {
		return dialectBasic, err
	}
	return dialectOptions, err
}

// legacyDialectFor returns the dialect of a merge's next attempt, given the result of [Client.legacyProbeDialect].
func (c *Client) legacyDialectFor(m *merge, supported legacyDialect) legacyDialect {
	switch {
	case m.doubt.legacy == dialectEmulated: // only the emulation can find the receipt of an emulated attempt
		return dialectEmulated
	case supported < dialectOptions, c.legacy.coalesce.refusedWithin(coalesceRetry):
		return supported
	case c.legacy.coalesce.confirmed.Load():
		return dialectOverride
	default:
		return dialectCoalesce
	}
}

// legacyDialectRefused reports whether err means that a node lacks the dialect, and remembers which option it has refused.
func (c *Client) legacyDialectRefused(d legacyDialect, err error) bool {
	if d >= dialectCoalesce && c.legacy.coalesce.lacksOption(err) {
		return true
	}
	if d >= dialectOptions && c.legacy.mergeOptions.lacksOption(err) {
		return true
	}
	// The node that replied may not know yet that the upgrade has finished.
	return d >= dialectBasic && wire.LegacyLacksCommand(err)
}

// legacyNoteAccepted remembers that the cluster has accepted an attempt in the dialect.
func (c *Client) legacyNoteAccepted(d legacyDialect) {
	if d == dialectCoalesce {
		c.legacy.coalesce.confirmed.Store(true)
	}
}

func (a attempt) legacyEmulated() bool      { return a.legacy == dialectEmulated }
func (a attempt) legacyLacksSplit() bool    { return a.legacy < dialectOptions }
func (a attempt) legacyLacksWildcard() bool { return a.legacy < dialectOverride }

// legacyTrimOptions removes the options that the attempt's dialect lacks from the end of its command.
func (a attempt) legacyTrimOptions(args []any) []any {
	if a.legacy >= dialectCoalesce {
		return args
	}
	firstUnknown := "COALESCE"
	if a.legacy < dialectOptions {
		firstUnknown = "MAXAGE"
	}
	end := len(args) - 1
	for args[end] != firstUnknown { // from the end, because a resource may be named like an option
		end--
	}
	return args[:end]
}

// coalesceRetry is the featureRetry of COALESCE, whose refusal costs a whole pipeline.
const coalesceRetry = time.Minute

// supportsMergeOptions reports whether REF.MERGE takes MAXAGE, NOCLAIM and SPLIT.
func (c *Client) supportsMergeOptions(ctx context.Context, resource string) (bool, error) {
	f := &c.legacy.mergeOptions
	if confirmed := f.confirmed.Load(); confirmed || !f.usable() {
		return confirmed, nil
	}
	// REF.INSPECT serves as the probe, because it has the same feature level as the options, and changes nothing.
	_, err := c.doCancelable(ctx, "REF.INSPECT", resource, "COUNT", 0)
	if isUnavailable(err) {
		return false, withOutcome(ErrNotApplied, err)
	}
	if f.refusedBy(err) {
		return false, nil
	}
	f.confirmed.Store(err == nil) // any other error concerns this resource, and its merge will report it
	return true, nil
}

// legacyUnreserved reports whether the i-th claim that merges have won exceeds their reservation, as it can without
// NOCLAIM.
func legacyUnreserved(i, reserved int) bool { return i >= reserved }
