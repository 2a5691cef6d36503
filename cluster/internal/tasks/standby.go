package tasks

// Standby is a goroutine that waits for work. On a hot path it saves starting a goroutine and growing its stack. It
// never queues, so using it differs from a go statement only in speed.
type Standby struct{ work chan func() }

// NewStandby returns a Standby that takes no work until [Standby.Run] is called.
func NewStandby() Standby { return Standby{work: make(chan func())} }

// Run does the work until stop is closed.
func (s Standby) Run(stop <-chan struct{}) {
	for {
		select {
		case f := <-s.work:
			f()
		case <-stop:
			return
		}
	}
}

// Try starts f and returns true, unless the goroutine is busy or not running.
func (s Standby) Try(f func()) bool {
	select {
	case s.work <- f:
		return true
	default:
		return false
	}
}
