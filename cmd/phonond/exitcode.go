package main

import (
	"errors"
	"slices"
	"strings"

	"phonond/cluster/config"
	"phonond/cluster/membership"
	"phonond/fsm"
)

// exitPermanent tells the supervisor not to restart the node. It is EX_CONFIG of sysexits.h, and
// RestartPreventExitStatus in scripts/phonond.service.
const exitPermanent = 78

// permanentErrors mean that the data directory must not serve again. Errors of the disk are not among them, nor
// are other rejections by peers, which end when the peer is corrected.
var permanentErrors = []error{membership.ErrLeft, membership.ErrReplaced, membership.ErrStaleDirectory, fsm.ErrDiverged}

// exitCode returns the exit code of a node that stops because of err. In doubt it is 1, because a needless restart
// costs less than a node that stays down.
func exitCode(err error) int {
	if problems, ok := errors.AsType[config.Problems](err); ok && !slices.ContainsFunc(problems, awaitsFile) {
		return exitPermanent
	}
	if slices.ContainsFunc(permanentErrors, func(target error) bool { return errors.Is(err, target) }) {
		return exitPermanent
	}
	return 1
}

// awaitsFile reports whether a problem is about a file that a mount or a secrets agent may yet deliver.
func awaitsFile(p config.Problem) bool {
	return p.Where == "--config" || strings.HasSuffix(p.Key, "_file")
}
