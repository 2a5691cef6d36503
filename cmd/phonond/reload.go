package main

import (
	"context"
	"crypto/sha256"
	"log/slog"
	"os"
	"time"

	"phonond/cluster/config"
)

// reloadInterval is how often a node checks its certificate and secret files for changes.
const reloadInterval = 5 * time.Second

// reloader applies changed certificates and secrets to a running node.
type reloader struct {
	log   *slog.Logger
	load  func() (*config.Config, error)
	apply func(*config.Config) error
}

// run reloads the configuration on SIGHUP, and whenever a certificate or secret file changes, until ctx is
// done. Of the other settings, only log.level and the trusted port's networks and user take effect. used is the
// fingerprint from before the node started.
func (r reloader) run(ctx context.Context, conf *config.Config, used [sha256.Size]byte, sighup <-chan os.Signal) {
	tick := time.NewTicker(reloadInterval)
	defer tick.Stop()
	failure := "" // the error of the latest reload, if it failed
	last := used  // the fingerprint at the previous tick
	for {
		select {
		case <-ctx.Done():
			return
		case <-sighup:
		case <-tick.C:
			now := fingerprint(conf)
			// Wait until the files stop changing: during a replacement, a certificate may not match its key.
			stable := now == last
			last = now
			upToDate := now == used && failure == ""
			if upToDate || !stable {
				continue
			}
		}

		next, err := r.load()
		if err == nil {
			setLevel(next.Log)
			err = r.apply(next)
		}
		if err != nil { // a failed reload is retried on every tick, but logged only once
			if err.Error() != failure {
				r.log.Error("reload failed; keeping the old certificates and secrets, and the old settings", "error", err)
			}
			failure = err.Error()
			continue
		}
		conf = next
		used = fingerprint(next)
		failure = ""
		r.log.Info("reloaded certificates and secrets")
	}
}

// fingerprint returns a checksum over all certificate and secret files.
func fingerprint(conf *config.Config) (sum [sha256.Size]byte) {
	h := sha256.New()
	for _, path := range conf.SecretFiles() {
		b, err := os.ReadFile(path)
		if err != nil {
			b = []byte(err.Error())
		}
		one := sha256.Sum256(b)
		h.Write(one[:])
	}
	return [sha256.Size]byte(h.Sum(nil))
}
