package nightly

import (
	"os"
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

func TestTimerFiresOnTheNightsThatLackItsUsualTime(t *testing.T) {
	unit, err := os.ReadFile("../../../../scripts/phonond-backup.timer")
	if err != nil || !strings.Contains(string(unit), "OnCalendar=*-*-* 03:15:00\n") ||
		!strings.Contains(string(unit), "OnCalendar=Sun *-03,09-24..31 04:15:00\n") {
		t.Fatalf("the timer has other times than this test (%v):\n%s", err, unit)
	}
	skipped := 0
	for _, name := range []string{
		"Europe/Helsinki", "Europe/Kyiv", "Asia/Nicosia", "Pacific/Chatham", "Europe/Berlin", "America/New_York",
		"Australia/Lord_Howe",
	} {
		zone, err := time.LoadLocation(name)
		if err != nil {
			t.Fatal(err)
		}
		for day := range 7 * 366 {
			if at := time.Date(2027, 1, 1+day, 3, 15, 0, 0, zone); at.Hour() != 3 || at.Minute() != 15 {
				skipped++
				if at.Weekday() != time.Sunday || at.Month() != time.March && at.Month() != time.September || at.Day() < 24 {
					t.Errorf("%s has no backup on %s", name, at.Format(time.DateOnly))
				}
			}
		}
	}
	if skipped == 0 {
		t.Error("no zone skips 03:15")
	}
}
