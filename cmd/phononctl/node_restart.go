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
)

const (
	// exitUnknown is the exit code of may-restart if the cluster did not say whether the node may be restarted.
	exitUnknown = 3
	// restartPollInterval is the pause between two questions of may-restart --wait.
	restartPollInterval = time.Second
)

// restartResult says whether a node may be restarted.
type restartResult struct {
	Node string   `json:"node"`
	May  bool     `json:"may_restart"`
	Why  []string `json:"why"` // why not
}

func (a *app) mayRestart() *cobra.Command {
	wait := false
	c := &cobra.Command{
		Use: "may-restart NODE", Short: "say whether a node may be restarted without harm", Args: argCount(1, 1),
		Long: "Says whether a node may be stopped or restarted now, and if not, which group would stop and why. " +
			"The exit code is 0 for yes, 1 for no, and 3 if the cluster did not say.",
	}
	c.Flags().BoolVar(&wait, "wait", false, "wait until the node may be restarted, for --timeout at most if that is given")
	c.RunE = func(c *cobra.Command, args []string) error {
		return a.untimed(func(ctx context.Context, args []string) error {
			if wait && c.Flag("timeout").Changed {
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, a.timeout)
				defer cancel()
			}
			answer, err := a.pollRestart(ctx, args[0], wait)
			if err != nil {
				return exitCode{exitUnknown, err.Error()}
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
	return c
}

var (
	// errNoNode is returned for a node that the cluster does not have. Waiting would not help.
	errNoNode = errors.New("there is no such node")
	// errOldRelease is returned if the node that was asked does not judge the groups. During an upgrade, others do.
	errOldRelease = errors.New("it runs an older release, which cannot tell; name a node that is upgraded with --addr")
	// errMinority is returned if the node that was asked may be on the smaller side of a partition. The nodes that do not
	// answer it may be the majority of a group then.
	errMinority = errors.New("it reaches neither that node nor a majority of its group, so it cannot tell; name another node with --addr")
)

// pollRestart asks once, or until the answer is yes or ctx ends. The node that is asked may be the one that was restarted last,
// so a wait goes on after errors.
func (a *app) pollRestart(ctx context.Context, node string, wait bool) (answer restartResult, err error) {
	said := ""
	for first := true; ; first = false {
		var next restartResult
		asked := a.withTimeout(ctx, func(ctx context.Context) (err error) {
			for range strings.Split(a.addr, ",") {
				if next, err = mayRestart(ctx, a.client.Admin(), node); !errors.Is(err, errOldRelease) && !errors.Is(err, errMinority) {
					return err
				}
				if err := a.rotateAddrs(); err != nil {
					return err
				}
			}
			return err
		})
		// Once the time is over, the last answer counts. The connection may notice that before the context does.
		end, ends := ctx.Deadline()
		if first || ctx.Err() == nil && (!ends || time.Now().Before(end)) {
			answer, err = next, asked
		}
		if !wait || err == nil && answer.May || errors.Is(err, errNoNode) {
			return answer, err
		}
		why := strings.Join(answer.Why, "; ")
		if err != nil {
			why = err.Error()
		}
		if why != said && !a.out.json {
			said = why
			fmt.Fprintln(a.stderr, "waiting:", sanitize(why))
		}
		select {
		case <-ctx.Done():
			return answer, err
		case <-time.After(restartPollInterval):
		}
	}
}

// rotateAddrs has the client begin with the next address.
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

func mayRestart(ctx context.Context, admin client.Admin, node string) (restartResult, error) {
	answer := restartResult{Node: node, Why: []string{}}
	members, err := admin.Members(ctx)
	if err != nil {
		return answer, err
	}
	if !slices.ContainsFunc(members, func(m client.Member) bool { return m.ID == node }) {
		var names []string
		for _, m := range members {
			names = append(names, m.ID)
		}
		return answer, fmt.Errorf("%w: %q, only %s", errNoNode, node, strings.Join(names, ", "))
	}
	status, err := admin.Status(ctx)
	switch {
	case err != nil:
		return answer, err
	case len(status.Health) == 0:
		return answer, fmt.Errorf("node %s was asked: %w", status.Node, errOldRelease)
	}
	answer.Why = append(answer.Why, status.Needs(node)...)
	if len(answer.Why) == 0 && slices.ContainsFunc(status.Health, func(g client.GroupHealth) bool { return mayBeMajority(g, node) }) {
		return answer, fmt.Errorf("node %s was asked: %w", status.Node, errMinority)
	}
	answer.May = len(answer.Why) == 0
	return answer, nil
}

// mayBeMajority reports whether a node may serve a group beyond a partition: so many voters are unreachable, it among them,
// that they are a majority.
func mayBeMajority(g client.GroupHealth, node string) bool {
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
