package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"phonond/client"
	"phonond/client/admin"
	"phonond/cluster/shared/cli"
	"phonond/cmd/internal/poll"
)

// restartPollInterval is the polling interval of may-restart --wait.
const restartPollInterval = time.Second

// restartResult is the result of may-restart.
type restartResult struct {
	Node string   `json:"node"`
	May  bool     `json:"may_restart"`
	Why  []string `json:"why"` // reasons against a restart
}

var nodeMayRestartHelp = topic{
	summary: "Check whether a node can be restarted safely",
	about: "Check whether a node can be stopped or restarted safely: no group would become unavailable, and no " +
		"other node is down or catching up, even a demoted one.\n" +
		"The exit code is 0 for yes, 1 for no, and 3 if the cluster gave no verdict.",
	examples: []string{
		"Wait up to ten minutes until a restart is safe",
		"phononctl node may-restart us-east-1-1 --wait --timeout 10m",
		"Restart a node although another one is down", "phononctl node may-restart us-east-1-1 --max-down 2",
	},
}

func (a *app) mayRestart() *cobra.Command {
	wait := false
	maxDown := 1
	c := &cobra.Command{Use: "may-restart NODE", Args: argCount(1, 1)}
	c.Flags().BoolVar(&wait, "wait", false, "wait until the restart is safe, for at most --timeout if that is given")
	c.Flags().IntVar(&maxDown, "max-down", maxDown, "allow this `number` of nodes to be down at once, including NODE")
	c.RunE = func(c *cobra.Command, args []string) error {
		if maxDown < 1 {
			return usageError{errors.New("--max-down must be at least 1")}
		}
		return a.untimed(func(ctx context.Context, args []string) error {
			if wait && c.Flag("timeout").Changed {
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, a.timeout)
				defer cancel()
			}
			answer, err := a.pollRestart(ctx, args[0], maxDown, wait)
			if err != nil {
				return exitCode{code: exitUnknown, text: err.Error()}
			}

			text := "yes: node " + answer.Node + " may be restarted"
			if !answer.May {
				text = "no: " + strings.Join(answer.Why, "; ")
			}
			err = a.out.message(answer, text)
			if err == nil && !answer.May {
				err = exitCode{code: exitFailed}
			}
			return err
		})(c, args)
	}
	c.ValidArgsFunction = a.completer(nodeNames)
	return withHelp(c, nodeMayRestartHelp)
}

var (
	// errNoNode is returned for an unknown node. It ends --wait.
	errNoNode = errors.New("unknown node")
	// errMinority is returned if the queried node may be on the minority side of a partition, so that the nodes
	// it cannot reach may form a quorum.
	errMinority = errors.New("it reaches neither that node nor a quorum of its group; use --addr to query another node")
)

// pollRestart checks once, or with wait until the restart is safe or ctx is done. Errors do not end the wait,
// because the queried node may itself just have been restarted.
func (a *app) pollRestart(ctx context.Context, node string, maxDown int, wait bool) (answer restartResult, err error) {
	said := ""
	for first := true; ; first = false {
		var next restartResult
		asked := a.withTimeout(ctx, func(ctx context.Context) (err error) {
			// If the queried node cannot give a verdict, ask the next one, until each address has had a turn.
			for range strings.SplitSeq(a.addr, ",") {
				next, err = mayRestart(ctx, a.client.Admin(), node, maxDown)
				if !errors.Is(err, errMinority) {
					return err
				}
				if err := a.rotateAddrs(); err != nil {
					return err
				}
			}
			return err
		})

		// After the deadline, keep the previous result. The connection may time out before the context does.
		end, ends := ctx.Deadline()
		inTime := ctx.Err() == nil && (!ends || time.Now().Before(end))
		if first || inTime {
			answer, err = next, asked
		}
		safe := err == nil && answer.May
		if !wait || safe || errors.Is(err, errNoNode) {
			return answer, err
		}

		why := strings.Join(answer.Why, "; ")
		if err != nil {
			why = err.Error()
		}
		if why != said && !a.out.json {
			said = why
			a.notify("waiting: %s", cli.Sanitize(why))
		}
		if !poll.Sleep(ctx, restartPollInterval) {
			return answer, err
		}
	}
}

// rotateAddrs reconnects, starting with the next address.
func (a *app) rotateAddrs() error {
	first, others, more := strings.Cut(a.addr, ",")
	if !more {
		return nil
	}
	a.addr = others + "," + first
	cfg, err := a.config()
	if err != nil {
		return err
	}
	a.client.Close()
	a.client, err = client.New(cfg)
	return err
}

// mayRestart asks one node whether node can be restarted safely. An error means that there is no verdict.
func mayRestart(ctx context.Context, api admin.Admin, node string, maxDown int) (restartResult, error) {
	answer := restartResult{Node: node, Why: []string{}}
	members, err := api.Members(ctx)
	if err != nil {
		return answer, err
	}
	if names := mapSlice(members, func(m admin.Member) string { return m.ID }); !slices.Contains(names, node) {
		return answer, fmt.Errorf("%w %q: the nodes are %s", errNoNode, node, strings.Join(names, ", "))
	}

	status, err := api.Status(ctx)
	switch {
	case err != nil:
		return answer, err
	case len(status.Health) == 0: // that must not pass for a lack of obstacles
		return answer, fmt.Errorf("node %s does not report the health of its groups", status.Node)
	}

	answer.Why = append(answer.Why, status.RestartObstacles(node, maxDown)...)
	// Even without obstacles, the queried node may be partitioned from a quorum that depends on node.
	mayServeElsewhere := func(g admin.GroupHealth) bool { return mayBeMajority(g, node) }
	if len(answer.Why) == 0 && slices.ContainsFunc(status.Health, mayServeElsewhere) {
		return answer, fmt.Errorf("queried node %s, but %w", status.Node, errMinority)
	}

	answer.May = len(answer.Why) == 0
	if !answer.May && len(status.Needs(node)) == 0 { // only the limit is in the way
		if down := downWith(status, node); down > maxDown {
			answer.Why = append(answer.Why, fmt.Sprintf(
				`every group would keep a quorum, but might lose it with one more failure: `+
					`to accept that, run "phononctl node may-restart %s --max-down %d"`, node, down))
		}
	}
	return answer, nil
}

// downWith returns how many nodes would be down or catching up during a restart of node. That is the lowest value of
// --max-down at which the restart has no obstacles.
func downWith(status admin.Status, node string) int {
	down := 1
	for down <= status.Nodes && len(status.RestartObstacles(node, down)) > 0 {
		down++
	}
	return down
}

// mayBeMajority reports whether node and the other unreachable voters form a quorum, which could be serving the
// group on the other side of a partition.
func mayBeMajority(g admin.GroupHealth, node string) bool {
	var voters, unreachable []string
	for _, r := range g.Replicas {
		if r.Voter {
			voters = append(voters, r.Node)
			if r.Trouble == "does not answer" {
				unreachable = append(unreachable, r.Node)
			}
		}
	}
	return len(unreachable) > len(voters)/2 && slices.Contains(unreachable, node)
}
