// Package nightly implements "phononctl backup --nightly", which a timer starts on every node at about the same time.
// The first job to get a lock backs up the cluster and uploads the file. The others wait, and take over if it fails.
//
// The lock only prevents duplicate work. A job that cannot get an answer about it goes ahead, because a sick cluster
// needs its backup most.
//
//   - nightly.go: the lock, the attempts, and running the upload command
//   - files.go: the names of the files, how many are kept, and the disk's reserve
//   - settings.go: backup.conf
//   - upload_script.go: finding failures that the upload command would hide
//   - client.go: what a job needs of the Go client
package nightly

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"phonond/client"
	"phonond/cluster/shared/atomicfile"
	"phonond/cmd/internal/poll"
	"phonond/cmd/phononctl/backup"
)

const (
	lockKey = backup.NightlyLock
	// pollInterval is the time between two tries of the lock. A queued waiter could not tell a held lock from a
	// group without a quorum.
	pollInterval = 2 * time.Second
	// The pause between attempts doubles from firstBackoff to maxBackoff.
	firstBackoff = 30 * time.Second
	maxBackoff   = 15 * time.Minute
)

// ErrPartial is returned when the job has made and uploaded a backup that lacks some groups, or the users.
var ErrPartial = errors.New("only a partial backup was possible")

// Job is one machine's run of the nightly backup.
type Job struct {
	Settings
	Client Client
	Dir    string    // where the files are kept
	Output io.Writer // receives the output of the upload command
	Logf   func(format string, args ...any)

	began   time.Time
	written Result // a file that only remains to be uploaded
}

// Result describes the backup that a job has made. It is zero if there was nothing to do.
type Result struct {
	backup.Summary
	File string
}

// Run returns nil once this job or another one has made and uploaded a complete backup.
func (j *Job) Run(ctx context.Context) (Result, error) {
	if !j.Enabled {
		j.Logf("nightly backups are disabled")
		return Result{}, nil
	}
	if err := atomicfile.MkdirAll(j.Dir, 0o700); err != nil {
		RecordFailure(ctx, j.Client, err)
		return Result{}, err
	}

	j.began = time.Now()
	backoff := firstBackoff
	for n := 1; ; n++ {
		last := n >= j.Attempts
		r, err := j.attempt(ctx, last && j.Partial)
		if err != nil {
			RecordFailure(ctx, j.Client, err)
		}
		if err == nil || last || errors.Is(err, ErrPartial) || ctx.Err() != nil {
			return r, err
		}
		j.Logf("attempt %d of %d failed, retrying in %v: %v", n, j.Attempts, backoff, err)
		if !poll.Sleep(ctx, backoff) {
			return r, err
		}
		backoff = min(2*backoff, maxBackoff)
	}
}

// attempt writes, uploads and records a backup, unless another job has just done so. If an earlier attempt has left a
// file in j.written, it uploads that one. The lock is released between attempts, so that a machine with a local fault
// does not delay the others.
func (j *Job) attempt(ctx context.Context, partial bool) (r Result, err error) {
	if holder, err := j.lock(ctx); err == nil {
		defer holder.close(context.WithoutCancel(ctx)) // if this fails, the session expires
	} else if ctx.Err() == nil {
		j.Logf("continuing without the lock %s: %v", lockKey, err)
	}
	if j.doneElsewhere(ctx) {
		return r, nil
	}

	work, cancel := context.WithTimeout(ctx, j.Timeout)
	defer cancel()
	if _, gone := os.Stat(j.written.File); gone != nil { // not written yet, or consumed by a command such as gzip
		j.written, err = j.write(work, partial)
	}
	if err == nil {
		err = j.upload(work, j.written.File)
	}
	switch {
	case err != nil && errors.Is(work.Err(), context.DeadlineExceeded):
		return r, fmt.Errorf("exceeded the timeout of %v: %v", j.Timeout, err)
	case err != nil:
		return r, err
	case len(j.written.Missing) > 0:
		return r, fmt.Errorf("%w: \"phononctl backup verify %s\" shows what it lacks", ErrPartial, j.written.File)
	case j.written.LacksUsers():
		return r, fmt.Errorf("%w: it lacks the users, so grant the job's user the permission +acl|list", ErrPartial)
	}

	if err := j.record(ctx); err != nil {
		j.Logf("the backup is complete, but recording it in the cluster failed: %v", err)
	}
	return j.written, nil
}

// lock waits for the lock for as long as another job may hold it.
func (j *Job) lock(ctx context.Context) (session, error) {
	ctx, cancel := context.WithTimeout(ctx, j.Timeout)
	defer cancel()
	host, _ := os.Hostname()
	s, err := j.Client.openSession(ctx, client.ProcessOptions{
		Name: fmt.Sprintf("%.200s:%d", host, os.Getpid()),
		Meta: "phononctl backup --nightly",
	})
	if err != nil {
		return session{}, err
	}

	for tries := 0; ; tries++ {
		if err = s.tryLock(ctx, lockKey); err == nil {
			return s, nil
		}
		held := errors.Is(err, client.ErrNotAcquired)
		if held && tries == 0 {
			j.Logf("waiting for another machine, which holds the lock %s", lockKey)
		}
		if !held || !poll.Sleep(ctx, pollInterval) {
			_ = s.close(ctx) // if this fails, the session expires
			return session{}, err
		}
	}
}

// doneElsewhere reports whether a nightly backup has finished since MinInterval before this job began. When in doubt,
// it reports false.
func (j *Job) doneElsewhere(ctx context.Context) bool {
	reply, _ := j.Client.Do(ctx, j.recordCommand()...)
	ms, known := reply.(int64)
	age := (time.Duration(ms) * time.Millisecond).Abs() // a node with a wrong clock may have recorded a future time
	if !known || age > j.MinInterval+time.Since(j.began) {
		return false
	}
	j.Logf("nothing to do: a nightly backup finished %v ago, and min_interval is %v", age.Round(time.Second), j.MinInterval)
	return true
}

// record tells the alert and the other jobs about the backup.
func (j *Job) record(ctx context.Context) error {
	if err := (&backup.Job{Client: j.Client}).Done(ctx, j.written.Summary); err != nil {
		return err
	}
	_, err := j.Client.Do(ctx, append(j.recordCommand(), "DONE")...)
	return err
}

// failureTimeout bounds the recording of a failure, which may be that the cluster is unreachable.
const failureTimeout = 5 * time.Second

// RecordFailure has "phononctl status" show that a nightly backup has failed, if the cluster can be told.
func RecordFailure(ctx context.Context, c backup.Conn, failure error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), failureTimeout)
	defer cancel()
	host, _ := os.Hostname()
	_, _ = c.Do(ctx, "PHONON.BACKUP", "FAILED", host, failure.Error()) // the job logs the failure itself
}

// recordCommand returns the command that asks the cluster for the age of the last nightly backup, in ms. With DONE
// appended, it records a new one. Backups that stay on their machine are recorded separately, as LOCAL. Otherwise one
// machine without an upload command could make all others skip their uploads.
func (j *Job) recordCommand() []any {
	if j.Upload == "" {
		return []any{"PHONON.BACKUP", "NIGHTLY", "LOCAL"}
	}
	return []any{"PHONON.BACKUP", "NIGHTLY"}
}

// upload runs the operator's command. Errors omit its text, which may contain credentials.
func (j *Job) upload(ctx context.Context, file string) error {
	if j.Upload == "" {
		j.Logf("warning: the backup stays on this machine, because upload is not set")
		return nil
	}

	// Without these options, "a; b" and "a | b" would succeed although a has failed. Not every sh has pipefail.
	shell := []string{"bash", "-e", "-o", "pipefail"}
	if _, err := exec.LookPath(shell[0]); err != nil {
		shell[0] = "sh"
		if !strings.Contains(j.Upload, "|") {
			shell = shell[:2]
		}
	}

	script, hidden := j.UploadScript()
	cmd := exec.CommandContext(ctx, shell[0], append(shell[1:], "-c", script, "upload", file)...)
	cmd.Stdout = j.Output
	cmd.Stderr = j.Output
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool {
		urlWithCredentials := strings.HasPrefix(v, "PHONONCTL_ADDR=") && strings.Contains(v, "@")
		return urlWithCredentials || strings.HasPrefix(v, "PHONONCTL_PASSWORD=")
	})
	cmd.WaitDelay = time.Second // a daemon that the command has started may keep its output open
	killGroupOnCancel(cmd)

	if err := cmd.Run(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		return fmt.Errorf("upload %s: %w (the job's log has the command's output)", file, err)
	}
	if hidden != nil {
		return fmt.Errorf("upload %s: it may not have arrived: %w", file, hidden)
	}
	j.Logf("uploaded %s", file)
	return nil
}
