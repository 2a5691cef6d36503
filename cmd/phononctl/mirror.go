package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/spf13/cobra"

	"phonond/client/admin"
	"phonond/cluster/shared/cli"
)

// Errors of mirror verify.
var (
	errDiffers = errors.New("the mirror differs from the cluster")
	errBehind  = errors.New("the mirror is behind")
)

var mirrorHelp = topic{
	summary:  "Show, resync or verify the regions' Redis mirrors",
	usage:    []string{"mirror COMMAND"},
	examples: []string{"See how far each mirror lags", "phononctl mirror status"},
}

var mirrorStatusHelp = topic{
	summary: "Show the state and lag of the mirrors",
	about: "Show the state and lag of the mirror for each group on each node. A * marks the node that writes " +
		"to the Redis.",
	examples: []string{"Check one region's mirror", "phononctl mirror status us-west-1"},
}

var mirrorResyncHelp = topic{
	summary: "Compare all keys, and resend them",
	about: "Compare all keys, and delete or replace those in the Redis that differ from the cluster's. The Redis of " +
		"a refused mirror may hold their only copy, so that takes its REGION and a confirmation, even in a script.",
	examples: []string{"Repair a Redis that was modified", "phononctl mirror resync us-west-1"},
}

var mirrorVerifyHelp = topic{
	summary: "Compare the mirror with the cluster, key by key",
	about: "Wait for the mirror to catch up, and compare it with the cluster, key by key. The exit code is 1 " +
		"if any key differs.",
	examples: []string{"Verify one region's mirror", "phononctl mirror verify us-west-1"},
}

func (a *app) mirror() *cobra.Command {
	c := &cobra.Command{Use: "mirror status|resync|verify [REGION]", RunE: usageOf}
	region := func(do func(ctx context.Context, a *app, region string) error) action {
		return func(ctx context.Context, words []string) error { return do(ctx, a, strings.Join(words, "")) }
	}
	resync := &cobra.Command{Use: "resync [REGION]", Args: argCount(0, 1), Annotations: mutating}
	yes := resync.Flags().Bool("yes", false, "skip the confirmation prompt")
	resync.RunE = a.untimed(func(ctx context.Context, words []string) error {
		if err := a.confirmResync(ctx, strings.Join(words, ""), *yes); err != nil {
			return err
		}
		return a.withTimeout(ctx, func(ctx context.Context) error { return region(mirrorResync)(ctx, words) })
	})
	status := &cobra.Command{Use: "status [REGION]", Args: argCount(0, 1), RunE: a.timed(region(mirrorStatus))}
	verify := &cobra.Command{Use: "verify [REGION]", Args: argCount(0, 1), RunE: a.untimed(region(mirrorVerify))}
	c.AddCommand(
		withHelp(status, mirrorStatusHelp),
		withHelp(resync, mirrorResyncHelp),
		withHelp(verify, mirrorVerifyHelp),
	)
	for _, sub := range c.Commands() {
		sub.ValidArgsFunction = a.completer(regionNames)
	}
	return withHelp(c, mirrorHelp)
}

// confirmResync returns an error unless a resync may start. A working mirror holds only copies, so a script may resync
// it unasked. The Redis of any other may hold data that exists nowhere else.
func (a *app) confirmResync(ctx context.Context, region string, yes bool) error {
	const (
		caveat   = "A resync deletes or replaces the mirrored keys in the Redis that differ from the cluster's."
		question = "Type yes to resync: "
	)
	stopped, err := a.stoppedMirrors(ctx, region)
	if i := slices.IndexFunc(stopped, isRefused); i >= 0 && region == "" {
		return fmt.Errorf("nothing was done, because the mirror of region %s is refused%s\nResync one region at a time",
			stopped[i].Region, reason(stopped[i]))
	}
	switch {
	case yes:
		return nil
	case region == "" || err == nil && len(stopped) == 0: // without a region, the nodes give nothing up
		return a.caution(caveat, question)
	case redis.HasErrorPrefix(err, "NOPERM"):
		a.notify("%s\nThe Redis of region %s may hold their only copy. Its state is unknown: %v", caveat, region, err)
	case err != nil:
		return err
	default:
		a.notify("%s\n%s may hold their only copy. The mirror's state is %s%s",
			caveat, describeTarget(stopped[0]), stopped[0].State, reason(stopped[0]))
	}
	return a.confirm(question)
}

func isRefused(s admin.MirrorStatus) bool { return s.State == "refused" }

// stoppedMirrors returns a status for each region whose mirror is refused, or has not claimed its Redis yet.
func (a *app) stoppedMirrors(ctx context.Context, region string) ([]admin.MirrorStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	list, err := a.client.Admin().Mirror(ctx, region)
	var stopped []admin.MirrorStatus
	for _, s := range list {
		switch i := slices.IndexFunc(stopped, func(o admin.MirrorStatus) bool { return o.Region == s.Region }); {
		case i >= 0 && isRefused(s):
			stopped[i] = s
		case i < 0 && (isRefused(s) || s.Group != "" && s.Writer == ""):
			stopped = append(stopped, s)
		}
	}
	return stopped, err
}

// describeTarget names a mirror's Redis at the start of a sentence.
func describeTarget(s admin.MirrorStatus) string {
	return strings.TrimSpace("The Redis "+cli.Sanitize(s.Target)) + " of region " + cli.Sanitize(s.Region)
}

// adviseOnMirrors tells after a restore which mirrors wait for the operator.
func (a *app) adviseOnMirrors(ctx context.Context) {
	stopped, _ := a.stoppedMirrors(ctx, "") // most clusters have no mirror, and a restore needs no permission to ask
	for _, s := range stopped {
		a.notify("phononctl: warning: a mirror is stopped. %s is unchanged, and may hold the only copy of the writes "+
			"since the backup. Save the keys that you need, and then run \"phononctl mirror resync %s\", which deletes "+
			"or replaces them", describeTarget(s), cli.Sanitize(s.Region))
	}
}

var mirrorTable = table{
	{name: "REGION"},
	{name: "GROUP"},
	{name: "NODE"},
	{name: "STATE"},
	{name: "TARGET", importance: medium},
	{name: "LAG", readable: roundDuration},
	{name: "ENTRIES", importance: low},
	{name: "WAITING", importance: medium},
	{name: "COPIED", importance: low},
	{name: "DELETED", importance: low},
	{name: "LAST ERROR", importance: high, elastic: true},
}

func mirrorStatus(ctx context.Context, a *app, region string) error {
	list, err := a.client.Admin().Mirror(ctx, region)
	if err != nil {
		return err
	}
	return a.out.view(list, mirrorTable, func() (rows [][]string) {
		for _, s := range list {
			if s.Group == "" { // the node is unreachable
				rows = append(rows, []string{s.Region, "", s.Node, s.State, "", "", "", "", "", "", s.Error})
				continue
			}
			rows = append(rows, []string{
				s.Region,
				s.Group,
				mark(s.Node, s.Role == "writer"),
				s.State,
				s.Target,
				ago(s.LagMs),
				strconv.FormatUint(s.LagEntries, 10),
				strconv.Itoa(s.Waiting),
				strconv.FormatUint(s.Copied, 10),
				strconv.FormatUint(s.Deleted, 10),
				lastError(s),
			})
		}
		return rows
	})
}

// lastError formats the last error and its age.
func lastError(s admin.MirrorStatus) string {
	if s.ErrorMs < 0 {
		return ""
	}
	return inMs(s.ErrorMs).Round(time.Second).String() + " ago: " + s.Error
}

func mirrorResync(ctx context.Context, a *app, region string) error {
	if err := a.client.Admin().ResyncMirror(ctx, region); err != nil {
		return err
	}
	return a.out.message(map[string]string{"region": region, "result": "started"},
		"Resync started. \"phononctl mirror status\" shows the state resync until it is done.")
}

// Timing of mirror verify.
const (
	verifyPollInterval = 200 * time.Millisecond
	// maxMirrorLag is the largest lag at which a mirror counts as caught up.
	maxMirrorLag = time.Second
	// takeoverTime is how long a mirror is in the state takeover. It does not count against --timeout.
	takeoverTime = 15 * time.Second
)

// mirrorVerify compares the mirror with the cluster. It first waits for the mirror to catch up, so that queued
// keys are not reported as differences.
func mirrorVerify(ctx context.Context, a *app, region string) error {
	if err := waitForMirror(ctx, a, region); err != nil {
		return err
	}
	err := a.withTimeout(ctx, func(ctx context.Context) error { return a.client.Admin().VerifyMirror(ctx, region) })
	if err != nil {
		return err
	}

	defer a.progress("")
	for {
		var list []admin.MirrorComparison
		err := a.withTimeout(ctx, func(ctx context.Context) (err error) {
			list, err = a.client.Admin().MirrorComparisons(ctx, region)
			return err
		})
		if err != nil {
			return err
		}

		running := false
		var compared, keys uint64
		for _, c := range list {
			running = running || c.Running
			compared += c.Compared
			keys += c.Keys
		}
		if !running {
			a.progress("")
			return errors.Join(showComparisons(a, list), warnUncovered(a, list), comparisonError(list))
		}
		a.progress(fmt.Sprintf("%d of %d keys compared", compared, max(keys, compared)))
		time.Sleep(verifyPollInterval)
	}
}

// waitForMirror waits until the mirrors of a region, or of all regions, have caught up. After --timeout it
// returns an error with the reasons.
func waitForMirror(ctx context.Context, a *app, region string) error {
	defer a.progress("")
	began := time.Now()
	limit := a.timeout
	for {
		var late []string
		err := a.withTimeout(ctx, func(ctx context.Context) error {
			list, err := a.client.Admin().Mirror(ctx, region)
			late = behind(list)
			if slices.ContainsFunc(list, func(s admin.MirrorStatus) bool { return s.State == "takeover" }) {
				limit = a.timeout + takeoverTime
			}
			return err
		})
		switch {
		case err != nil:
			return err
		case late == nil:
			return nil
		case time.Since(began) > limit:
			return fmt.Errorf("%w and has not caught up in %v (--timeout)\n%s",
				errBehind, a.timeout, strings.Join(late, "\n"))
		}
		a.progress("waiting for " + late[0])
		time.Sleep(verifyPollInterval)
	}
}

// behind describes each group whose mirror lags, with the reason.
func behind(list []admin.MirrorStatus) (late []string) {
	type place struct{ region, group string }
	written := map[place]bool{}
	for _, s := range list {
		if s.Role == "writer" {
			written[place{region: s.Region, group: s.Group}] = true
		}
	}

	for _, s := range list {
		at := place{region: s.Region, group: s.Group}
		copying := s.State == "ok" || s.State == "incomplete"
		caughtUp := copying && s.LagMs <= maxMirrorLag.Milliseconds()
		switch {
		case s.Group == "":
		case s.Role == "writer" && !caughtUp:
			late = append(late, fmt.Sprintf("%s: %d keys of group %s are queued, lag %s; state %s",
				s.Region, s.Waiting, s.Group, ago(s.LagMs), s.State)+reason(s))
		case !written[at]:
			written[at] = true // report each group once
			late = append(late, fmt.Sprintf("%s: no node mirrors group %s", s.Region, s.Group)+reason(s))
		}
	}
	return late
}

// reason returns the error that keeps a mirror from copying.
func reason(s admin.MirrorStatus) string {
	if s.State == "ok" || s.State == "resync" || s.Error == "" {
		return ""
	}
	return ": " + cli.Sanitize(s.Error)
}

var comparisonTable = table{
	{name: "REGION"},
	{name: "GROUP"},
	{name: "NODE", importance: low},
	{name: "KEYS", importance: high},
	{name: "MISSING"},
	{name: "EXTRA"},
	{name: "DIFFERENT"},
	{name: "TTL"},
	{name: "TOOK", importance: medium, readable: roundDuration},
}

var differencesTable = table{
	{name: "REGION"},
	{name: "FOR EXAMPLE"},
}

func showComparisons(a *app, list []admin.MirrorComparison) error {
	err := a.out.view(list, comparisonTable, func() (rows [][]string) {
		for _, c := range list {
			row := []string{c.Region, c.Group, c.Node}
			for _, n := range []uint64{c.Compared, c.Missing, c.Extra, c.Different, c.TTL} {
				row = append(row, strconv.FormatUint(n, 10))
			}
			rows = append(rows, append(row, ago(c.TookMs)))
		}
		return rows
	})
	if err != nil || a.out.json {
		return err
	}

	var examples [][]string
	for _, c := range list {
		for _, e := range c.Examples {
			examples = append(examples, []string{c.Region, e})
		}
	}
	if examples == nil {
		return nil
	}
	fmt.Fprintln(a.stdout)
	return a.out.table(differencesTable, examples)
}

var uncoveredTable = table{
	{name: "REGION"},
	{name: "NOT COPIED"},
}

// warnUncovered lists cached values that the mirror's include and exclude patterns do not cover. That may be
// intended, so it affects neither the exit code nor standard output, which scripts parse.
func warnUncovered(a *app, list []admin.MirrorComparison) error {
	var total uint64
	var examples [][]string
	for _, c := range list {
		total += c.Uncovered
		for _, e := range c.UncoveredExamples {
			examples = append(examples, []string{c.Region, e})
		}
	}
	if total == 0 {
		return nil
	}
	a.notify(
		"phononctl: warning: payloads that the mirror's settings do not cover: %d. If that is intended, add them to exclude.",
		total)
	return newPrinter(a.stderr, a.format).table(uncoveredTable, examples)
}

// comparisonError returns an error unless all keys were compared and found equal.
func comparisonError(list []admin.MirrorComparison) error {
	if len(list) == 0 {
		return errors.New("nothing was compared")
	}
	differ := map[string]uint64{} // by region
	var found []error
	for _, c := range list {
		differ[c.Region] += c.Missing + c.Extra + c.Different + c.TTL
		if c.Error != "" {
			found = append(found, fmt.Errorf("%s, group %s: comparison incomplete: %s",
				c.Region, c.Group, cli.Sanitize(c.Error)))
		}
	}
	for _, region := range slices.Sorted(maps.Keys(differ)) {
		if differ[region] > 0 {
			found = append(found, fmt.Errorf("%w: %d keys; \"phononctl mirror resync %s\" resends them",
				errDiffers, differ[region], region))
		}
	}
	return errors.Join(found...)
}
