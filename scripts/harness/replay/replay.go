// Package replay makes a testing/synctest bubble deterministic. [Overlay] patches the installed Go runtime for one
// build, so that a seed decides the order of goroutines, maps, select and timers, and all random numbers. Without the
// overlay, the functions below do nothing. The simulation and package virtualtime use it; no shipped binary may.
package replay

var (
	// Exact is true in a binary that was built with the overlay.
	Exact bool
	// Seed seeds the bubble that the caller starts next. Before a mutex or channel operation, a goroutine yields one
	// time in yieldOdds. One time in stallOdds, a goroutine of a process sleeps for up to maxStall ns. 0 means never.
	Seed = func(seed, yieldOdds, stallOdds uint64, maxStall int64) {}
	// Stop returns to the stock scheduler after that bubble.
	Stop = func() {}
	// IdleOnMutexes lets virtual time pass while goroutines wait for mutexes, whose holders may be stalled. No goroutine
	// outside the bubble may then hold one of them.
	IdleOnMutexes = func() {}
	// Enter moves the calling goroutine to a process, or with 0 to none. New goroutines and timers inherit it.
	Enter = func(process uint8) (previous uint8) { return 0 }
	// Pause stops the goroutines of a process for ns, as SIGSTOP does. Each one stops for resumeDelay() ns more,
	// a function that must use no mutex or channel.
	Pause = func(process uint8, ns int64, resumeDelay func() int64) {}
)
