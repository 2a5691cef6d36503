//go:build linux

package main

import (
	"errors"
	"os"
	"runtime"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

// Few virtual machines count instructions, so this counts page faults, which the kernel does in software.
func TestCounterCoversExistingAndNewThreads(t *testing.T) {
	self := []int{os.Getpid()}
	existing, err := threadsOf(self)
	if err != nil {
		t.Fatal(err)
	}
	c, err := openCounter(event{unix.PERF_TYPE_SOFTWARE, unix.PERF_COUNT_SW_PAGE_FAULTS}, self)
	if errors.Is(err, os.ErrPermission) || errors.Is(err, unix.ENOSYS) {
		t.Skip("this machine has no performance counters:", err)
	}
	if err != nil {
		t.Fatal(err)
	}
	defer c.close()

	const pages = 256 // for each thread
	threads := 2 * len(existing)
	var touched, ended sync.WaitGroup
	touched.Add(threads)
	for range threads {
		ended.Go(func() {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			if err := touchPages(pages); err != nil {
				t.Error(err)
			}
			touched.Done()
			touched.Wait() // keeps the thread from the other goroutines
		})
	}
	ended.Wait()
	got, err := c.read()
	if want := float64(threads * pages); err != nil || got < want || got > 1.5*want {
		t.Errorf("counted %v page faults, want a little more than %v: %v", got, want, err)
	}
}

// touchPages causes n page faults.
func touchPages(n int) error {
	size := os.Getpagesize()
	for range n {
		page, err := unix.Mmap(-1, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
		if err != nil {
			return err
		}
		page[0] = 1
		if err := unix.Munmap(page); err != nil {
			return err
		}
	}
	return nil
}
