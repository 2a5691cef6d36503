package commands

import (
	"context"
	"fmt"
	"slices"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/knowndiffs"
)

// runCommandInfo compares the replies to COMMAND INFO for each command and subcommand that both
// servers have.
func runCommandInfo(ctx context.Context, l *harness, _ options, r *report) error {
	for _, srv := range l.others {
		list, err := srv.ctl.must("COMMAND", "LIST")
		if err != nil {
			return err
		}
		names, compared := texts(list), 0
		slices.Sort(names)
		for _, name := range names {
			if err := ctx.Err(); err != nil {
				return err
			}
			args := []string{"COMMAND", "INFO", name}
			want, err := l.redis.ctl.must(args...)
			if err != nil {
				return err
			}
			if want.Elems[0].Kind != resp.Array {
				continue // Redis does not have this command
			}
			got, err := srv.ctl.must(args...)
			if err != nil {
				return err
			}
			compared++
			d := difference{name: "command|info", want: want, got: got}
			d.allowed = knowndiffs.Find(d.name, knowndiffs.Case{Args: args, Want: want, Got: got})
			switch {
			case same(want, got):
			case d.allowed != nil:
				r.allow(d)
			default:
				r.fail(fmt.Sprintf("commands, %s: %q:\nwant %s\ngot  %s", srv.name, args, shown(want), shown(got)))
			}
		}
		fmt.Printf("commands: %s: COMMAND INFO compared for %d commands\n", srv.name, compared)
	}
	return nil
}
