package history

import "fmt"

// Searches counts the searches for a linearization, one for each partition of a history.
type Searches struct {
	Total int
	// Recovered is how many of them had operations that a recovery may have lost. Their outcomes are unknown, so the
	// number of possible orders is exponential in their number.
	Recovered int
	// Undecided is how many reached the step limit. Unless it follows a recovery, each is also a violation.
	Undecided int
}

// Add adds the searches of another history.
func (s *Searches) Add(other Searches) {
	s.Total += other.Total
	s.Recovered += other.Recovered
	s.Undecided += other.Undecided
}

func (s Searches) String() string {
	return fmt.Sprintf("%d of %d searches undecided (%d followed a recovery)", s.Undecided, s.Total, s.Recovered)
}

// A run may leave undecidedSlack searches undecided, plus undecidedPercent of those that followed a recovery.
const (
	undecidedSlack   = 3
	undecidedPercent = 5
)

// Err returns an error if too many searches were undecided for the run to count as checked. Call it on the sum of a whole
// run: one history has too few searches for a percentage.
func (s Searches) Err() error {
	if limit := undecidedSlack + s.Recovered*undecidedPercent/100; s.Undecided > limit {
		return fmt.Errorf("%v, want at most %d", s, limit)
	}
	return nil
}
