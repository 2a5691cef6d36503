package simdisk

import (
	"os"
	"syscall"
	"time"

	"phonond/cluster/internal/group/storage"
)

// change describes one write to a volume.
type change struct {
	on       part                        // the part of the volume that the write changes
	growProb float64                     // the probability that the write needs more space from the file system
	do       func() error                // performs the write
	half     func()                      // if not nil, called instead of do to leave a partial write
	done     func(*storage.Storage) bool // reports whether a reopened storage contains the write
	notify   func(Observer)              // reports the write to the observer
}

// write executes a write, subject to the disk's current faults.
func (d *Disk) write(h *handle, c change) error {
	if err := d.wait(h); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if h.gone() {
		return ErrGone
	}
	if d.armed > 0 {
		d.armed--
		if d.armed == 0 {
			d.writeAndCrash(h.volume, c)
			return ErrGone
		}
	}
	err, tried := d.fault, d.fault == nil || d.rng.IntN(2) == 0
	if d.full && d.rng.Float64() < c.growProb {
		err = &os.PathError{Op: "write", Path: h.volume.log.path(), Err: syscall.ENOSPC}
		tried = false
	}
	if !tried {
		if c.half != nil {
			c.half()
		}
		return err
	}
	h.volume.log.fail(d.fault)
	defer h.volume.log.fail(nil)
	if err := c.do(); err != nil {
		h.volume.failed = append(h.volume.failed, c)
		return err
	}
	c.notify(d.observer)
	return err
}

// wait blocks, without holding a lock, while the disk is stalled or slow. It returns ErrGone if the handle
// becomes unusable.
func (d *Disk) wait(h *handle) error {
	for slow := true; ; {
		d.mu.Lock()
		stall, delay := d.stall, time.Duration(0)
		if slow && stall == nil && d.max > 0 {
			delay = d.min + time.Duration(d.rng.Int64N(int64(max(d.max-d.min, 0))+1))
		}
		d.mu.Unlock()
		switch {
		case stall != nil:
			select {
			case <-stall:
			case <-h.over:
				return ErrGone
			}
		case delay > 0:
			t := time.NewTimer(delay)
			select {
			case <-t.C:
				slow = false
			case <-h.over:
				t.Stop()
				return ErrGone
			}
		default:
			return nil
		}
	}
}

// writeAndCrash executes the write during which the power fails.
func (d *Disk) writeAndCrash(v *volume, c change) {
	when, then := d.when, d.then
	c.on.begin()
	err := c.do()
	d.crash(when)
	if when == Done && err == nil || when != Lost && v.has(c) {
		c.notify(d.observer)
	}
	if then != nil {
		d.calls.Go(then)
	}
}
