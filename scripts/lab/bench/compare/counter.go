//go:build linux

package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"strconv"
	"unsafe"

	"golang.org/x/sys/unix"
)

// event is something that the kernel can count, see perf_event_open(2).
type event struct {
	kind   uint32
	config uint64
}

var instructionsEvent = event{unix.PERF_TYPE_HARDWARE, unix.PERF_COUNT_HW_INSTRUCTIONS}

// counter counts an event in all threads of some processes. It has a file descriptor for each thread.
type counter []int

// openCounter starts counting. It leaves out the kernel's share, which only a privileged user may count.
func openCounter(e event, pids []int) (c counter, err error) {
	attr := unix.PerfEventAttr{
		Type:        e.kind,
		Config:      e.config,
		Size:        uint32(unsafe.Sizeof(unix.PerfEventAttr{})),
		Read_format: unix.PERF_FORMAT_TOTAL_TIME_ENABLED | unix.PERF_FORMAT_TOTAL_TIME_RUNNING,
		// A thread that starts later counts towards the one that created it.
		Bits: unix.PerfBitInherit | unix.PerfBitExcludeKernel | unix.PerfBitExcludeHv,
	}
	threads, err := threadsOf(pids)
	if err != nil {
		return nil, err
	}
	for _, thread := range threads {
		fd, err := unix.PerfEventOpen(&attr, thread, -1, -1, unix.PERF_FLAG_FD_CLOEXEC)
		if errors.Is(err, unix.ESRCH) { // the thread has ended
			continue
		}
		if err != nil {
			c.close()
			return nil, os.NewSyscallError("perf_event_open", err)
		}
		c = append(c, fd)
	}
	return c, nil
}

// threadsOf returns the ids of the processes' threads.
func threadsOf(pids []int) (threads []int, err error) {
	for _, pid := range pids {
		entries, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			id, err := strconv.Atoi(e.Name())
			if err != nil {
				return nil, err
			}
			threads = append(threads, id)
		}
	}
	return threads, nil
}

// read returns the number of events so far.
func (c counter) read() (sum float64, err error) {
	for _, fd := range c {
		var r struct{ Count, Enabled, Running uint64 }
		buf := make([]byte, binary.Size(r))
		n, err := unix.Read(fd, buf)
		if err == nil {
			_, err = binary.Decode(buf[:n], binary.NativeEndian, &r)
		}
		if err != nil {
			return 0, fmt.Errorf("read a performance counter: %w", err)
		}
		// If the CPU has too few counters, their users take turns, and each sees only a part of the time.
		if r.Running > 0 {
			sum += float64(r.Count) * float64(r.Enabled) / float64(r.Running)
		}
	}
	return sum, nil
}

func (c counter) close() {
	for _, fd := range c {
		unix.Close(fd)
	}
}
