package node

import (
	"net"
	"os"

	"golang.org/x/sys/unix"
)

// highDescriptor exceeds the descriptors of a node's clients unless resp.max_clients is very high. The kernel's table
// takes 8 bytes for each lower one.
const highDescriptor = 1<<16 - 1

// closeFirstOnExit makes ln refuse connections before its clients can notice that the process has been killed.
// Otherwise they reconnect to the dying listener, which uses up their one resend.
//
// Linux releases a dead process's files from the highest descriptor down, so this keeps a duplicate of ln at a high one.
// That order is not documented, and nothing but the number of failed calls depends on it.
func closeFirstOnExit(ln net.Listener) net.Listener {
	tcp, ok := ln.(*net.TCPListener)
	var limit unix.Rlimit
	if !ok || unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) != nil {
		return ln
	}
	if raw, err := tcp.SyscallConn(); err == nil {
		raw.Control(func(fd uintptr) {
			if high, err := unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, int(min(limit.Cur-1, highDescriptor))); err == nil {
				ln = duplicatedListener{Listener: ln, duplicate: os.NewFile(uintptr(high), "listener")}
			}
		})
	}
	return ln
}

type duplicatedListener struct {
	net.Listener
	duplicate *os.File
}

func (l duplicatedListener) Close() error {
	l.duplicate.Close()
	return l.Listener.Close()
}
