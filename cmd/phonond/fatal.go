package main

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/launch"
	"phonond/cmd/internal/logqueue"
	"phonond/fsm"
)

// dieTimeout bounds the reporting of a fatal error, because the disk or the log may be what hangs.
const dieTimeout = time.Second

// die exits immediately after a fatal error, because the node's replies can no longer be trusted. It tries to
// write the reason to the data directory.
func die(log *slog.Logger, queue *logqueue.Queue, dir string, err error) {
	time.AfterFunc(dieTimeout, func() { os.Exit(exitCode(err)) })
	logLevel.Set(slog.LevelError) // warnings about the closed sockets would bury the reason
	var report sync.WaitGroup
	report.Go(func() { // report concurrently with closeSockets, since either may block
		log.Error("fatal error; exiting", "error", err)
		writeFatalReason(log, dir, err)
	})
	closeSockets()
	report.Wait()
	queue.Flush(dieTimeout)
	os.Exit(exitCode(err))
}

// writeFatalReason writes the reason for exiting to fatal.txt in the data directory.
func writeFatalReason(log *slog.Logger, dir string, err error) {
	reason := fmt.Sprintf("%s %v\n", time.Now().UTC().Format(time.RFC3339), err)
	if err := os.WriteFile(filepath.Join(dir, "fatal.txt"), []byte(reason), 0o600); err != nil {
		log.Error("cannot write the reason to fatal.txt", "error", err)
	}
}

// closeSockets shuts down all connections and listeners of the process. The kernel does so only after every
// thread has exited, so a thread stuck on a hung disk would keep clients and peers waiting. Other file
// descriptors are unaffected.
func closeSockets() {
	for _, fd := range openFiles() {
		if fd > 2 { // stdout and stderr may be sockets
			syscall.Shutdown(fd, syscall.SHUT_RDWR)
		}
	}
}

// maxFDs is the number of file descriptors to try if /dev/fd cannot be listed.
const maxFDs = 1 << 12

// openFiles returns a superset of the process's open file descriptors.
func openFiles() (list []int) {
	entries, err := os.ReadDir("/dev/fd")
	for _, e := range entries {
		if fd, err := strconv.Atoi(e.Name()); err == nil {
			list = append(list, fd)
		}
	}
	if err == nil {
		return list
	}
	for fd := range maxFDs {
		list = append(list, fd)
	}
	return list
}

// exitPermanent tells the supervisor not to restart the node. It is EX_CONFIG of sysexits.h, and
// RestartPreventExitStatus in scripts/phonond.service.
const exitPermanent = 78

// permanentErrors mean that the data directory must not serve again, or that the operator must decide on a held
// upgrade. Errors of the disk are not among them, nor are other rejections by peers, which end when the peer is
// corrected.
var permanentErrors = []error{
	launch.ErrLeft, launch.ErrReplaced, launch.ErrStaleDirectory, launch.ErrTwin, launch.ErrHeld, fsm.ErrDiverged,
}

// exitCode returns the exit code of a node that stops because of err. In doubt it is 1, because a needless restart
// costs less than a node that stays down.
func exitCode(err error) int {
	if problems, ok := errors.AsType[config.Problems](err); ok && !slices.ContainsFunc(problems, awaitsFile) {
		return exitPermanent
	}
	if slices.ContainsFunc(permanentErrors, func(target error) bool { return errors.Is(err, target) }) {
		return exitPermanent
	}
	return 1
}

// awaitsFile reports whether a problem is about a file that a mount or a secrets agent may yet deliver.
func awaitsFile(p config.Problem) bool {
	return p.Where == "--config" || strings.HasSuffix(p.Key, "_file")
}
