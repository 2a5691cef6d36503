package command

// Level returns the feature level that a call requires, or 0 if every node supports it. Below that level the call is
// rejected, because an older node would halt on its log entry.
//
// An older node forwards a new option of a command that it knows without that check. So such an option must remain a
// syntax error in the log, and [Spec.Rewrite] maps it to an internal command.
func (s *Spec) Level(args [][]byte) int {
	if s.CallLevel == nil {
		return 0
	}
	return s.CallLevel(args)
}
