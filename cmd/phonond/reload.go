package main

import (
	"context"
	"crypto/sha256"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"phonond/cluster/config"
)

// reloadInterval is how often a node looks for changed certificates and secrets.
const reloadInterval = 5 * time.Second

// reloader has what [reloader.run] needs of the node.
type reloader struct {
	log   *slog.Logger
	load  func() (*config.Config, error)
	apply func(*config.Config) error
}

// run reads the configuration again on SIGHUP, and when a file with certificates or secrets has changed, until ctx ends. Of
// its other settings, only log.level takes effect.
func (r reloader) run(ctx context.Context, conf *config.Config) {
	closeSockets := make(chan os.Signal, 1)
	signal.Notify(closeSockets, syscall.SIGHUP)
	defer signal.Stop(closeSockets)
	tick := time.NewTicker(reloadInterval)
	defer tick.Stop()
	used, failure := fingerprint(conf), ""
	for last := used; ; {
		select {
		case <-ctx.Done():
			return
		case <-closeSockets:
		case <-tick.C:
			now := fingerprint(conf)
			stable := now == last // else files are being replaced: a certificate may not fit to its key yet
			last = now
			if now == used || !stable {
				continue
			}
		}
		next, err := r.load()
		if err == nil {
			setLevel(next.Log)
			err = r.apply(next)
		}
		if err != nil { // it is tried again, but logged once
			if err.Error() != failure {
				r.log.Error("the old certificates and secrets stay in use", "error", err)
			}
			failure = err.Error()
			continue
		}
		conf, used, failure = next, fingerprint(next), ""
		r.log.Info("certificates and secrets were read again")
	}
}

// fingerprint returns a checksum of the files with certificates and secrets.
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
