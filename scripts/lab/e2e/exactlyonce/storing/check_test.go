//go:build unix

package storing

import (
	"testing"
	"time"

	"phonond/scripts/lab/e2e/exactlyonce/ledger"
)

func TestLedgerFindsMissingAndWrongRows(t *testing.T) {
	one, before, after := row{Resource: "a", Event: "#1"}, time.Now().Add(-time.Hour), time.Now().Add(time.Hour)
	for name, tt := range map[string]struct {
		rows, dead          []row
		lossFrom, lossUntil time.Time
		missing, wrong      bool
	}{
		"stored":                 {rows: []row{one}},
		"in a dead letter":       {dead: []row{one}},
		"in the loss window":     {lossFrom: before, lossUntil: after},
		"before the loss window": {lossFrom: after, lossUntil: after.Add(time.Hour), missing: true},
		"after the loss window":  {lossFrom: before, lossUntil: before.Add(time.Second), missing: true},
		"lost":                   {missing: true},
		"stored twice":           {rows: []row{one, one}, wrong: true},
		"stored and dead":        {rows: []row{one}, dead: []row{one}, wrong: true},
		"under another key":      {rows: []row{{Resource: "b", Event: "#1"}}, missing: true, wrong: true},
		"invented":               {rows: []row{one, {Resource: "a", Event: "#7"}}, wrong: true},
	} {
		var l ledger.Ledger
		l.AllowLoss(tt.lossFrom, tt.lossUntil)
		l.Acknowledge(l.Issue("a"))
		l.Issue("a") // not acknowledged, so it may be missing
		if missing, wrong := checkRows(&l, tt.rows, tt.dead); (missing != nil) != tt.missing || (wrong != nil) != tt.wrong {
			t.Errorf("%s: missing: %v; wrong: %v", name, missing, wrong)
		}
	}
}

func TestLedgerCountsAttemptsInTheWorstMinute(t *testing.T) {
	var l attemptLog
	record, began := attempt{"a", "7"}, time.Now()
	l.try(attempt{"a", "8"}, began)
	for _, second := range []time.Duration{0, 50, 70, 100, 109, 111} {
		l.try(record, began.Add(second*time.Second))
	}
	if worst, most := l.mostAttempts(); worst != record || most != 4 {
		t.Errorf("mostAttempts = %v, %d; want %v, 4", worst, most, record)
	}
}
