package integration

import (
	"strings"
	"testing"
	"time"

	"phonond/redisproto/feature"
)

//test:long
func TestMetadataChangeAtPartitionedLeaderHasUnknownOutcome(t *testing.T) {
	t.Parallel()
	const rtt = 20 * time.Millisecond
	for _, call := range [][]string{
		{"PHONON.UPGRADE", "HOLD"},
		{"PHONON.UPGRADE", "FINISH"},
		{"PHONON.IMPORT", "BEGIN", "source", "--from source"},
		{"FUNCTION", "LOAD", library("f", "return 1")},
		{"ACL", "SETUSER", "app"},
		{"CONFIG", "SET", "notify-keyspace-events", "KEA"},
	} {
		// Most changes read the metadata first, so vary the start of the partition until it interrupts the write.
		timedOut := false
		for attempt := 0; attempt < 40 && !timedOut; attempt++ {
			withSetup(t, func(c *Cluster) { c.Level = feature.Lowest }, func(t *testing.T, c *Cluster) {
				leader := c.Leader("system")
				client := c.Client(leader)
				defer client.Close()
				client.MustDo("PHONON.UPGRADE", "HOLD")
				c.Net.Latency("solo", "solo", rtt)
				reply := make(chan string, 1)
				go func() { reply <- client.Do(call...).Str }()
				time.Sleep(time.Duration(attempt%4)*rtt + rtt/4)
				c.Net.Isolate(leader)
				c.Net.Heal(leader, "client")
				timedOut = strings.HasPrefix(<-reply, "TIMEOUT ")
				c.Net.HealAll()
			}, Region{"solo", 3})
		}
		if !timedOut {
			t.Errorf("%s never replied TIMEOUT", call[:2])
		}
	}
}
