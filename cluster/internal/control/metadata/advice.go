package metadata

import (
	"fmt"

	"phonond/fsm/system"
)

// Advice rejects a change, and suggests another. It carries that change, so that the node can try it on a copy of the
// metadata before it suggests the command.
type Advice struct {
	Problem string
	Remedy  string // introduces Command
	Command string
	Change  func(*system.State) error // what Command does
}

func (a *Advice) Error() string {
	return fmt.Sprintf("%v: %s; %s: %s", ErrRejected, a.Problem, a.Remedy, a.Command)
}

func (a *Advice) Unwrap() error { return ErrRejected }

// AdviseLeave returns advice to let a node leave.
func AdviseLeave(problem, remedy, id string, mirrors HasMirror) error {
	return &Advice{
		Problem: problem,
		Remedy:  remedy,
		Command: "phononctl node leave " + id,
		Change:  func(s *system.State) error { return StartLeave(s, id, mirrors) },
	}
}

// AdviseRemoval returns advice to remove a node.
func AdviseRemoval(problem, remedy, id string, mirrors HasMirror) error {
	return &Advice{
		Problem: problem,
		Remedy:  remedy,
		Command: "phononctl node remove " + id,
		Change:  func(s *system.State) error { return RemoveNode(s, id, mirrors) },
	}
}
