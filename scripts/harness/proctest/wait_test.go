package proctest

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"phonond/scripts/harness/virtualtime"
)

func TestPollEndsAtSuccessFinalErrorOrTimeout(t *testing.T) {
	notYet := errors.New("not yet")
	broken := errors.New("broken")
	for name, tt := range map[string]struct {
		third error // the result of the third call
		calls int
		want  []error
	}{
		"success":     {third: Final(nil), calls: 3},
		"final error": {third: fmt.Errorf("wrapped: %w", Final(broken)), calls: 3, want: []error{broken}},
		"timeout":     {third: broken, calls: 6, want: []error{notYet, context.DeadlineExceeded}},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			calls := 0
			err := Poll(t.Context(), 4500*time.Millisecond, time.Second, func() error {
				if calls++; calls == 3 {
					return tt.third
				}
				return notYet
			})
			if calls != tt.calls || (err == nil) != (tt.want == nil) {
				t.Errorf("%s: %v after %d calls, want %v after %d", name, err, calls, tt.want, tt.calls)
			}
			for _, want := range tt.want {
				if !errors.Is(err, want) {
					t.Errorf("%s: got %v, want %v", name, err, want)
				}
			}
		})
	}
}
