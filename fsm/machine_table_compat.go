package fsm

import "slices"

// legacyCommands are the internal commands that only the stored entries of releases up to 0.6.0 contain. A replica
// halts on a logged command that it does not know, and even reads are logged, so none can be removed.
var legacyCommands = slices.Concat(
	legacySessionCommands, legacyTokenCommands, legacyEverywhereCommands, legacyRestoreCommands,
)
