package history

import "fmt"

// Searches counts linearizability searches. There is one per partition.
type Searches struct {
	Total int
	// Recovered counts the searches with operations that a recovery may have lost. The search space is
	// exponential in the number of such operations.
	Recovered int
	// Undecided counts the searches that hit the step limit. Each is also a violation, unless it follows a
	// recovery.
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
