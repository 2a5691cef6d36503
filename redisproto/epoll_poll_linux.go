package redisproto

import (
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// openWakeFD creates a second epoll instance, which watches only l.epoll, and registers it with Go's poller. That lets
// the event loop sleep like any goroutine that waits for the network.
//
// If Go's poller watched l.epoll directly, each arriving command would wake a thread, even while the loop is busy. The
// second instance reports a single event each time that [eventLoop.sleep] arms it, and is silent otherwise.
func (l *eventLoop) openWakeFD() error {
	fd, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return err
	}
	if err = unix.SetNonblock(fd, true); err == nil {
		err = unix.EpollCtl(fd, unix.EPOLL_CTL_ADD, l.epoll, &unix.EpollEvent{Events: unix.EPOLLONESHOT})
	}
	if err != nil {
		unix.Close(fd)
		return err
	}
	l.wakeFD = os.NewFile(uintptr(fd), "bell")
	l.wait, err = l.wakeFD.SyscallConn()
	return err
}

// eventFor returns the epoll registration for a client. Its id is stored in Fd and Pad, which the kernel
// returns unchanged.
func eventFor(id int64) unix.EpollEvent {
	return unix.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLRDHUP | unix.EPOLLET, Fd: int32(id), Pad: int32(id >> 32)}
}

// getReady sets each element of list to the client whose id eventFor stored in the matching event, or to nil.
func (r *registry) getReady(list []*Client, events []unix.EpollEvent) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, e := range events {
		list[i] = r.byID[int64(uint32(e.Fd))|int64(e.Pad)<<32]
	}
}

// poll stores the ready clients in l.events, without blocking, and returns their number.
func (l *eventLoop) poll() int { return pollNow(uintptr(l.epoll), l.events) }

// pollNow is epoll_wait with a timeout of zero. It cannot block, so it bypasses Go's scheduler, which would wake the
// runtime's monitor thread for every command of a lone client.
func pollNow(epoll uintptr, events []unix.EpollEvent) int {
	n, _, errno := unix.RawSyscall6(unix.SYS_EPOLL_PWAIT,
		epoll, uintptr(unsafe.Pointer(&events[0])), uintptr(len(events)), 0, 0, 0)
	if errno != 0 {
		return 0
	}
	return int(n)
}

// sleep blocks until a client is ready. It returns false once the event loop is closed.
func (l *eventLoop) sleep() bool {
	armed := false
	return l.wait.Read(func(wakeFD uintptr) bool {
		if !armed {
			armed = true
			event := unix.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLONESHOT}
			unix.EpollCtl(int(wakeFD), unix.EPOLL_CTL_MOD, l.epoll, &event)
		}
		return pollNow(wakeFD, l.events[:1]) > 0
	}) == nil
}
