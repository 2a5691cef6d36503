package sim

import (
	"strconv"
	"strings"
	"sync"
	"time"

	"phonond/scripts/lab/history/suite"
)

const (
	lateKeepAliveID = echoID + 1
	lateSessionTTL  = time.Second
)

// startLateKeepAlives starts a client whose keep-alives arrive just after the TTL, while the session's expiry is in
// flight. The leader may refuse such a keep-alive. If it acknowledges one, the session must last for another TTL.
// Some arrive behind a blocked command, and so take effect twice.
func (r *run) startLateKeepAlives(clients *sync.WaitGroup) {
	rng := suite.Rand(r.seed, "late keep-alives")
	r.startClient(clients, r.dial, lateKeepAliveID, 1, 4, 4*time.Second, true, func(_ string, conn suite.Conn) error {
		do := oneByOne(conn)
		session, err := do("SESSION.OPEN", strconv.FormatInt(lateSessionTTL.Milliseconds(), 10))
		if err != nil || session.IsError() {
			return err
		}
		late := lateSessionTTL + logUniform(rng, 10*time.Microsecond, r.plan.interRegionRTT+r.plan.syncTime)
		acknowledged := time.Now() // when the latest acknowledged keep-alive was sent
		for i, after := range []time.Duration{0, late, lateSessionTTL / 4} {
			time.Sleep(time.Until(acknowledged.Add(after)))
			sent := time.Now()
			commands := [][]string{{"BLPOP", "late:empty", "0.05"}, {"SESSION.KEEPALIVE", session.Str}}[rng.IntN(2):]
			replies, err := conn.Pipe(commands)
			if err != nil {
				return err
			}
			v := replies[len(replies)-1]
			if lasted := time.Since(acknowledged); i > 0 && strings.HasPrefix(v.Str, "NOSESSION ") && lasted < lateSessionTTL {
				r.monitor.violation("session expired early: %s is gone %v after an acknowledged keep-alive", session.Str, lasted)
			}
			if v.IsError() {
				return nil
			}
			acknowledged = sent
		}
		return nil
	})
}
