package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"phonond/cluster"
	"phonond/cluster/config"
	"phonond/cluster/membership"
	"phonond/cmd/release"
)

// stopTimeout is the longest time for a node to transfer its leadership and stop. Supervisors may kill the process soon
// after.
const stopTimeout = 9 * time.Second

// killTimeout is the time after which the process ends even if something still runs, such as a write to a disk that
// hangs.
const killTimeout = stopTimeout + 500*time.Millisecond

// gcPercent is the default of GOGC: the growth of the heap before the next collection, in percent of the memory in use.
// It is twice Go's own default, because most of the memory in use are keys, and scanning them costs more than the
// additional memory.
const gcPercent = 200

// memoryLimitRatio sets the default of GOMEMLIMIT, as a part of the memory of the machine, container or service. Near that
// limit garbage is collected sooner, so that the system does not kill the process because of garbage.
const memoryLimitRatio = 0.75

// configureGC configures the garbage collector.
func configureGC(log *slog.Logger) {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(gcPercent)
	}
	memory := memlimit.ApplyFallback(memlimit.FromCgroup, memlimit.FromSystem)
	if _, err := memlimit.Set(memlimit.WithRatio(memoryLimitRatio), memlimit.WithProvider(memory)); err != nil {
		log.Warn("cannot find out the size of the memory: the heap has no limit (set GOMEMLIMIT)", "error", err)
	}
}

// runServer runs one node.
func runServer(ctx context.Context, args, environ []string, stdout, stderr io.Writer) int {
	args, profileFile := cutHiddenFlag(args, "cpuprofile")
	args, wallFile := cutHiddenFlag(args, "wall-file")
	conf, err := config.Load(args, environ)
	if errors.Is(err, flag.ErrHelp) {
		fmt.Fprint(stdout, "Usage: phonond server --config FILE [flags]\n\n")
		if err := config.Usage(stdout); err != nil {
			return 1
		}
		return 0
	}
	if err != nil {
		fmt.Fprintf(stderr, "phonond: the configuration is not valid:\n%v\n", err)
		return 1
	}
	log := logger(conf.Log, stderr)
	configureGC(log)
	for _, w := range conf.Warnings() {
		log.Warn(w)
	}
	stopProfile, err := profile(profileFile)
	if err != nil {
		log.Error("cannot write the CPU profile", "error", err)
		return 1
	}
	defer func() {
		if err := stopProfile(); err != nil {
			log.Error("the CPU profile is incomplete", "error", err)
		}
	}()
	ctx, leave := context.WithCancelCause(ctx)
	defer leave(nil)
	nc := cluster.Config{Config: conf, Version: release.Version(version), Log: log, LogLevel: &logLevel, Wall: wall(wallFile), Fatal: func(err error) {
		if errors.Is(err, membership.ErrLeft) {
			leave(err) // the replies of this node are reliable, and its clients wait for them
			return
		}
		die(log, conf.DataDir, err)
	}}
	nc.CheckConfig = func() error {
		_, err := config.Check(args, environ, func(next *config.Config) ([]string, error) {
			return nil, membership.CheckIdentity(next.DataDir, next.Node, next.Region)
		})
		return err
	}
	if nc.ClusterTLS, err = conf.ClusterTLS(); err == nil {
		nc.ClientTLS, err = conf.RESPTLS()
	}
	if err == nil {
		nc.GossipKeys, err = conf.GossipKeys()
	}
	var node *cluster.Node
	if err == nil {
		log.Info("starting", "version", nc.Version)
		node, err = cluster.Start(nc)
	}
	if err != nil {
		log.Error("the node cannot start", "error", err)
		return 1
	}
	supervisor := newSupervisor(log)
	// Send READY before the node is ready: "systemctl start" waits for it, and the first nodes of a new cluster wait
	// for the others.
	supervisor.notify("READY=1", "STATUS=waiting for the cluster")
	go supervisor.watch(func() error {
		if ctx.Err() != nil {
			return nil // while the node stops, killTimeout is the limit
		}
		return node.Alive()
	})
	go func() {
		if err := awaitReady(ctx, node.Ready, log); err == nil {
			log.Info("ready", "node", node.ID(), "resp", node.RESPAddr())
			supervisor.notify("STATUS=ready")
			fmt.Fprintln(stdout, "ready")
		}
	}()
	go scavenge(ctx, log, node.Clients)
	go reloader{log, func() (*config.Config, error) { return config.Load(args, environ) }, node.Renew}.run(ctx, conf)
	<-ctx.Done()
	log.Info("stopping")
	node.Retire()
	supervisor.notify("STOPPING=1")
	stopping, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	defer time.AfterFunc(killTimeout, func() {
		log.Error("the node did not stop in time: the process ends as it is, which loses nothing")
		os.Exit(1)
	}).Stop()
	node.Stop(stopping)
	if err := context.Cause(ctx); errors.Is(err, membership.ErrLeft) {
		log.Info("the process ends", "reason", err)
		writeFatalReason(log, conf.DataDir, err)
		return 1
	}
	return 0
}

// notReadyLogInterval is how often a node that is not ready logs what it waits for.
const notReadyLogInterval = 10 * time.Second

// awaitReady calls ready, which waits until the node is ready, and logs from time to time what is missing.
func awaitReady(ctx context.Context, ready func(context.Context) error, log *slog.Logger) error {
	for {
		part, cancel := context.WithTimeout(ctx, notReadyLogInterval)
		err := ready(part)
		late := part.Err()
		cancel()
		if err == nil || ctx.Err() != nil || late == nil {
			return err
		}
		log.Info("not ready yet", "reason", strings.TrimPrefix(err.Error(), late.Error()+"\n"))
	}
}

// logLevel is the lowest level of the messages in the log.
var logLevel slog.LevelVar

// setLevel sets it. The configuration has been checked.
func setLevel(c config.Log) {
	var level slog.Level
	if level.UnmarshalText([]byte(c.Level)) == nil {
		logLevel.Set(level)
	}
}

func logger(c config.Log, w io.Writer) *slog.Logger {
	setLevel(c)
	opts := &slog.HandlerOptions{Level: &logLevel}
	if c.Format == "json" {
		return slog.New(slog.NewJSONHandler(w, opts))
	}
	return slog.New(slog.NewTextHandler(w, opts))
}

// dieTimeout is the longest time for reporting a fatal error. The disk or the log may be what hangs.
const dieTimeout = time.Second

// die ends the process at once after a fatal error, because its replies would not be reliable any more. It writes the
// reason to the data directory, if that is still possible.
func die(log *slog.Logger, dir string, err error) {
	time.AfterFunc(dieTimeout, func() { os.Exit(1) })
	logLevel.Set(slog.LevelError) // warnings about the connections that closeSockets closes would hide the reason
	var report sync.WaitGroup
	report.Go(func() { // beside closeSockets: each of the two may take long
		log.Error("fatal: the process ends", "error", err)
		writeFatalReason(log, dir, err)
	})
	closeSockets()
	report.Wait()
	os.Exit(1)
}

// writeFatalReason writes the reason for which the process ends to the data directory.
func writeFatalReason(log *slog.Logger, dir string, err error) {
	reason := fmt.Sprintf("%s %v\n", time.Now().UTC().Format(time.RFC3339), err)
	if err := os.WriteFile(filepath.Join(dir, "fatal.txt"), []byte(reason), 0o600); err != nil {
		log.Error("cannot write the reason to fatal.txt", "error", err)
	}
}

// closeSockets closes all connections and listeners of the process. The system does that only after all threads have ended.
// If a thread hangs in a system call, at a disk that does not answer, clients and other nodes would wait for as long.
// Descriptors that are no sockets are not affected.
func closeSockets() {
	for _, fd := range openFiles() {
		if fd > 2 { // the log may be written to a socket, too
			syscall.Shutdown(fd, syscall.SHUT_RDWR)
		}
	}
}

// maxFDs is the number of descriptors to try where the system does not list the open ones.
const maxFDs = 1 << 12

// openFiles returns the descriptors of the process, and perhaps some that are not open.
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
