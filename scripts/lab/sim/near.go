package sim

import (
	"fmt"
	"math/rand/v2"
	"time"

	"phonond/scripts/harness/clustertest"
	"phonond/scripts/lab/history"
)

const (
	// nearReaders is how many clients read near them, with READONLY. Their numbers begin at nearNumbers. nearWriter is the number of the
	// client that writes what they read.
	nearReaders             = 3
	nearNumbers, nearWriter = 700, 800
	// latestReaders is how many clients read keys that are read in every region, and the others are the same for these keys.
	latestReaders               = 4
	latestNumbers, latestWriter = 900, 1000
	// nearPause is their longest pause.
	nearPause = 100 * time.Millisecond
	// staleness is how old their replies may be. maxStaleness allows for clocks that run apart, and for the time in which a reply is on
	// its way.
	staleness    = time.Second
	maxStaleness = staleness + time.Second
)

func (r *run) nearReader(number int) {
	var last *clustertest.Client
	var reader *history.NearReader
	connections := 0
	r.reader(number, nearPause, func(name string, conn *clustertest.Client, rng *rand.Rand) error {
		if conn != last {
			connections++
			last, reader = conn, r.near.Reader(fmt.Sprint(number, "-", connections))
		}
		return reader.Turn(name, rng.IntN(8) == 0, conn.Try)
	})
}

func (r *run) latestReader(number int) {
	r.reader(number, nearPause, func(name string, conn *clustertest.Client, rng *rand.Rand) error {
		return r.latest.Read(name, rng.IntN(8) == 0, conn.Try)
	})
}
