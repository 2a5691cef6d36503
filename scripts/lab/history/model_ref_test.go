package history

import (
	"fmt"
	"testing"
	"time"
)

// refHistories are valid and invalid histories of the REF commands. The sessions s, t and u are opened at time
// 0; s and t have a TTL of one second, u of nine.
var refHistories = []example{
	{"acquire, release, complete", true, `
		1 10-11 REF.ACQUIRE R a SESSION s@g = [1 5]
		2 20-21 REF.ACQUIRE R b SESSION t@g = [2 5]
		1 30-31 REF.TOUCH R a MODIFIED = [2 1 5]
		1 40-41 REF.RELEASE R a = [1 0 1 5 nil nil]
		2 50-51 REF.RELEASE R b = [0 1 1 5 9 nil]
		2 60-61 REF.DONE R 9 = 1
		2 70-71 REF.DONE R 9 = 0`},
	{"two last references", false, `
		1 10-11 REF.ACQUIRE R a SESSION s@g = [1 5]
		2 20-21 REF.ACQUIRE R b SESSION t@g = [2 5]
		1 40-51 REF.RELEASE R a = [0 1 0 5 9 nil]
		2 40-51 REF.RELEASE R b = [0 1 0 5 9 nil]`},
	{"no last reference", false, `
		1 10-11 REF.ACQUIRE R a SESSION s@g = [1 5]
		2 20-21 REF.ACQUIRE R b SESSION t@g = [2 5]
		1 40-51 REF.RELEASE R a = [1 0 0 5 nil nil]
		2 40-51 REF.RELEASE R b = [1 0 0 5 nil nil]`},
	{"a modification is lost", false, `
		1 10-11 REF.ACQUIRE R a SESSION s@g = [1 5]
		1 30-31 REF.TOUCH R a MODIFIED = [1 1 5]
		1 40-41 REF.RELEASE R a = [0 1 0 5 9 nil]`},
	{"the next generation", true, `
		1 10-11 REF.ACQUIRE R a SESSION s@g = [1 5]
		1 20-21 REF.RELEASE R a = [0 1 0 5 9 nil]
		2 30-31 REF.ACQUIRE R b SESSION t@g = [1 11]
		2 40-41 REF.RELEASE R b = [0 1 0 11 nil nil]
		2 50-51 REF.WAITLAST R b SESSION t@g = nil
		1 60-61 REF.DONE R 9 = 1
		2 70-71 REF.WAITLAST R b SESSION t@g = [0 11 15 nil]`},
	{"the next generation with the same number", false, `
		1 10-11 REF.ACQUIRE R a SESSION s@g = [1 5]
		1 20-21 REF.RELEASE R a = [0 1 0 5 9 nil]
		2 30-31 REF.ACQUIRE R b SESSION t@g = [1 5]`},
	{"the next generation before the first is done", false, `
		1 10-11 REF.ACQUIRE R a SESSION s@g = [1 5]
		1 20-21 REF.RELEASE R a = [0 1 0 5 9 nil]
		2 30-31 REF.ACQUIRE R b SESSION t@g = [1 11]
		2 40-41 REF.RELEASE R b = [0 1 0 11 15 nil]`},
	{"release after an unacknowledged reference expired", true, `
		1 10-11 REF.ACQUIRE R a SESSION s@g = ?
		2 2000-2001 REF.ACQUIRE R b SESSION t@g = [1 11]
		2 2010-2011 REF.RELEASE R b = [0 1 0 11 nil nil]
		2 2020-2021 REF.WAITLAST R b SESSION t@g = [0 5 15 nil]`},
	{"release after close, with an expired unacknowledged reference", true, `
		1 10-11 REF.ACQUIRE R a SESSION s@g = ?
		2 2000-2001 REF.ACQUIRE R b SESSION t@g = [1 11]
		2 2500-2501 SESSION.CLOSE t@g = 1
		2 2510-2511 REF.RELEASE R b = [0 1 0 11 nil nil]
		3 2520-2521 REF.WAITLAST R c SESSION u@g = [0 5 15 nil]`},
	{"last release retried", true, `
		1 10-11 REF.ACQUIRE R a SESSION s@g = [1 5]
		1 20-21 REF.RELEASE R a = ?
		1 30-31 REF.RELEASE R a = [0 1 0 5 9 nil]
		1 60-61 REF.DONE R 9 = 1
		1 70-71 REF.RELEASE R a = nil`},
	{"lost with its session", true, `
		1 10-11 REF.ACQUIRE R a SESSION s@g = [1 5]
		2 1200-1201 REF.WAITLAST R b SESSION u@g = [0 5 9 nil]
		2 1210-1211 REF.DONE R 9 = 1`},
	{"lost before its session can have ended", false, `
		1 10-11 REF.ACQUIRE R a SESSION s@g = [1 5]
		2 900-999 REF.WAITLAST R b SESSION u@g = [0 5 9 nil]`},
	{"either of two references expires", true, `
		1 10-11 REF.ACQUIRE R a SESSION s@g = [1 5]
		2 20-21 REF.ACQUIRE R b SESSION t@g = [2 5]
		3 1200-1201 REF.ACQUIRE R c SESSION u@g = [2 5]
		3 1210-1211 REF.RELEASE R c = [1 0 0 5 nil nil]
		2 1220-1221 REF.RELEASE R b = [0 1 0 5 9 nil]`},
	{"both references survive after one expired", false, `
		1 10-11 REF.ACQUIRE R a SESSION s@g = [1 5]
		2 20-21 REF.ACQUIRE R b SESSION t@g = [2 5]
		3 1200-1201 REF.ACQUIRE R c SESSION u@g = [2 5]
		2 1220-1221 REF.TOUCH R b = [2 0 5]
		1 1240-1241 REF.TOUCH R a = [2 0 5]`},
	{"executor's session expires", true, `
		1 10-11 REF.ACQUIRE R a SESSION s@g = [1 5]
		1 20-21 REF.RELEASE R a = [0 1 0 5 9 nil]
		2 1200-1201 REF.WAITLAST R b SESSION u@g = [0 5 15 nil]
		1 1210-1211 REF.DONE R 9 = 0
		2 1220-1221 REF.DONE R 15 = 1`},
	{"done twice", false, `
		1 10-11 REF.ACQUIRE R a SESSION s@g = [1 5]
		1 20-21 REF.RELEASE R a = [0 1 0 5 9 nil]
		2 1200-1201 REF.WAITLAST R b SESSION u@g = [0 5 15 nil]
		1 1210-1211 REF.DONE R 9 = 1
		2 1220-1221 REF.DONE R 15 = 1`},
	{"two concurrent executors", false, `
		1 10-11 REF.ACQUIRE R a SESSION s@g = [1 5]
		1 20-21 REF.RELEASE R a = [0 1 0 5 9 nil]
		2 30-31 REF.WAITLAST R b SESSION u@g = [0 5 15 nil]`},
	{"completion never offered", false, `
		1 10-11 REF.ACQUIRE R a SESSION s@g = [1 5]
		2 5000-5001 REF.WAITLAST R b SESSION u@g = nil`},
	{"done with a token whose reply counts as unknown", true, `
		1 10-11 REF.ACQUIRE R a SESSION s@g = [1 5]
		1 20-21 REF.RELEASE R a = ?
		1 30-31 REF.DONE R 9 = ?
		2 40-41 REF.ACQUIRE R b SESSION u@g = [1 11]
		2 5000-5001 REF.WAITLAST R b SESSION u@g = nil`},
	{"a deferred completion is dissolved", true, `
		1 10-11 REF.ACQUIRE R a SESSION s@g = [1 5]
		1 20-21 REF.TOUCH R a MODIFIED = [1 1 5]
		1 30-31 SESSION.CLOSE s@g = 1
		2 40-41 REF.ACQUIRE R b SESSION u@g = [1 7]
		2 50-51 REF.RELEASE R b = [0 1 1 7 9 nil]`},
	{"a session is closed after another has expired, and defers the completion", true, `
		1 10-11 REF.ACQUIRE R a SESSION s@g = [1 5]
		2 20-21 REF.ACQUIRE R b SESSION t@g = [2 5]
		1 4000-4001 SESSION.CLOSE s@g = 1
		3 4010-4011 REF.ACQUIRE R c SESSION u@g = [1 7]
		3 4050-4051 REF.RELEASE R c = [0 1 0 7 9 nil]`},
	{"a dissolved completion loses its modifications", false, `
		1 10-11 REF.ACQUIRE R a SESSION s@g = [1 5]
		1 20-21 REF.TOUCH R a MODIFIED = [1 1 5]
		1 30-31 SESSION.CLOSE s@g = 1
		2 40-41 REF.ACQUIRE R b SESSION u@g = [1 7]
		2 50-51 REF.RELEASE R b = [0 1 0 7 9 nil]`},
	{"the completion of an expired session is dissolved", false, `
		1 10-11 REF.ACQUIRE R a SESSION s@g = [1 5]
		2 4000-4001 REF.ACQUIRE R b SESSION u@g = [1 7]
		2 4050-4051 REF.RELEASE R b = [0 1 0 7 9 nil]`},
	{"a completion with an executor is dissolved", false, `
		1 10-11 REF.ACQUIRE R a SESSION s@g = [1 5]
		1 30-31 SESSION.CLOSE s@g = 1
		3 35-36 REF.WAITLAST R c SESSION t@g = [0 5 6 nil]
		2 40-41 REF.ACQUIRE R b SESSION u@g = [1 7]
		2 50-51 REF.RELEASE R b = [0 1 0 7 9 nil]`},
	{"reference without a session leaves no completion", true, `
		1 10-11 REF.ACQUIRE R a = [1 5]
		1 20-21 REF.RELEASE R a = [0 1 0 5 nil nil]
		2 30-31 REF.WAITLAST R b SESSION u@g = nil`},
}

func TestCheckerValidatesReferenceCountingHistories(t *testing.T) {
	const sessions = `
		9 0-1 SESSION.OPEN 1000 ID s = s@g
		9 0-1 SESSION.OPEN 1000 ID t = t@g
		9 0-1 SESSION.OPEN 9000 ID u = u@g
`
	o := CheckOptions{Healed: time.Second, Grace: 50 * time.Millisecond, Stable: time.Second}
	for _, tt := range refHistories {
		t.Run(tt.name, func(t *testing.T) {
			report := Check(parse(t, sessions+tt.text), o)
			if good := len(report.Violations) == 0; good != tt.good {
				t.Errorf("valid = %t, want %t: %v", good, tt.good, report.Err())
			}
		})
	}
}

func TestRecoveryRenumbersOpenGenerationOnce(t *testing.T) {
	const opened = "1 10-11 REF.ACQUIRE R a = [1 5]\n"
	o := CheckOptions{Healed: time.Second, Stable: time.Second, Recovered: []time.Duration{100 * time.Millisecond}}
	checkExamples(t, o, []example{
		{"a higher number", true, opened + "2 200-201 REF.ACQUIRE R b = [2 9]"},
		{"a lower number", false, opened + "2 200-201 REF.ACQUIRE R b = [2 4]"},
		{"before the recovery", false, opened + "2 20-21 REF.ACQUIRE R b = [2 9]"},
		{"twice", false, opened + "2 200-201 REF.ACQUIRE R b = [2 9]\n3 300-301 REF.ACQUIRE R c = [3 12]"},
		{"opened after the recovery", false, "1 110-111 REF.ACQUIRE R a = [1 5]\n2 200-201 REF.ACQUIRE R b = [2 9]"},
	})
}

// In a long outage, many requests have an unknown outcome and hardly any has executed.
func TestCheckerDecidesWhenFewUnknownOperationsExecuted(t *testing.T) {
	text := "9 0-1 SESSION.OPEN 9000 ID u = u@g\n"
	for i := range 20 {
		text += fmt.Sprintf("%d 10-11 REF.ACQUIRE R p%[1]d SESSION u@g = ?\n", 10+i)
	}
	for count, valid := range map[int]bool{1: true, 2: true, 22: false} {
		last := fmt.Sprintf("1 20-21 REF.ACQUIRE R a SESSION u@g = [%d 5]", count)
		report := Check(parse(t, text+last), CheckOptions{MaxSteps: 20_000})
		if err := report.Err(); (err == nil) != valid {
			t.Errorf("reference count %d: got %v, want valid = %t", count, err, valid)
		}
	}
}
