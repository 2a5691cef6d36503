package command

import "phonond/redisproto/feature"

// Up to 0.6.0: old nodes lack some commands and options. They forward a new option of a command that they know without
// checking [Spec.CallLevel]. So such an option must remain a syntax error in the log, and [Spec.Rewrite] maps it to an
// internal command.

// Level returns the feature level that a call requires, or 0 if every release supports it. Below that level the
// call is rejected, because an older node would halt on its log entry.
func (s *Spec) Level(args [][]byte) int {
	switch {
	case s.CallLevel != nil:
		return s.CallLevel(args)
	case s.Has(VersionGated):
		return feature.Members
	}
	return 0
}
