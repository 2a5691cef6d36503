//go:build unix

package stress

import (
	"context"
	"flag"
	"fmt"
	"time"

	"phonond/scripts/harness/proctest"
)

// Hostile attacks a node with one slow client of each kind, and then with connections that send
// nothing, clients that request much data and never read it, garbage, and scripts without an end. These attacks begin one after the other, and
// their connections stay open. It prints the latency of another client's commands meanwhile, and
// the node's memory. It fails if that client was not served, or the memory exceeded the limit.
func Hostile(ctx context.Context, args []string) error {
	fs := flag.NewFlagSet("hostile", flag.ContinueOnError)
	slow := fs.Duration("slow", 5*time.Second, "how long each slow client takes; 0 for none")
	idle := fs.Int("idle", 10_000, "`connections` that say nothing")
	mute := fs.Int("mute", 1_000, "`clients` that never read")
	busy := fs.Int("busy", 1_000, "`clients` that work without a pause")
	garbage := fs.Int64("garbage", 1024, "`MiB` of garbage")
	scripts := fs.Int("scripts", 16, "`scripts` that do not end, or take all memory")
	limit := fs.Int64("limit", 1536, "`MiB` of memory that the node may have")
	program := fs.String("program", "", "another `phonond`, such as that of a release, instead of this one")
	patience := fs.Duration("patience", 10*time.Minute, "how long all of it may take")
	if err := fs.Parse(args); err != nil {
		return err
	}
	o := proctest.Options{
		Program: *program, Regions: []proctest.Region{{Name: "a", Nodes: 1}},
		Flags: []string{fmt.Sprintf("--resp-output-buffer=%d", 2*proctest.LongReply)},
	}
	beyond := false
	err := with(ctx, o, *idle+*mute+*busy, *patience, func(ctx context.Context, c *proctest.Cluster) error {
		siege := proctest.Siege{Slow: *slow, Idle: *idle, Mute: *mute, Busy: *busy, Garbage: *garbage << 20, Scripts: *scripts}
		return siege.Run(ctx, c.Nodes()[0], func(p proctest.Phase) {
			fmt.Println(p)
			beyond = beyond || p.Resident > *limit<<20
		})
	})
	if err == nil && beyond {
		err = fmt.Errorf("the node had more than %d MiB of memory", *limit)
	}
	return err
}
