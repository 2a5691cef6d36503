package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os/signal"
	"strings"
	"syscall"
	"time"
)

const devBanner = `type "kill NODE", "stop NODE", "start NODE", "nodes" or "help"; ctrl-C exits`

const devCommands = `  kill NODE   crash a node; the groups that it leads elect new leaders
  stop NODE   stop a node gracefully, after a leadership transfer
  start NODE  restart a killed or stopped node, with its data
  nodes       list the nodes, their state and the groups they lead
  help        list these commands`

// execute runs one command line from standard input.
func (d *devCluster) execute(ctx context.Context, line string) error {
	if len(line) >= maxDevLine-1 { // truncation can also drop a final carriage return
		return fmt.Errorf("line too long: %s", devBanner)
	}
	args := strings.Fields(line)
	if len(args) == 0 {
		return nil
	}
	switch command := strings.ToLower(args[0]); command {
	case "help", "nodes":
		if len(args) > 1 {
			return fmt.Errorf("%s takes no arguments", command)
		}
		if command == "help" {
			fmt.Fprintln(d.stdout, devCommands)
		} else {
			d.printNodes()
		}
		return nil
	case "kill", "stop", "start":
		var ids []string
		for _, n := range d.nodes {
			if len(args) == 2 && args[1] == n.conf.Node {
				return d.control(ctx, command, n)
			}
			ids = append(ids, n.conf.Node)
		}
		if len(args) == 2 {
			return fmt.Errorf("unknown node %q: the nodes are %s", args[1], strings.Join(ids, ", "))
		}
		return fmt.Errorf("usage: %s NODE, where NODE is one of %s", command, strings.Join(ids, ", "))
	}
	return fmt.Errorf("unknown command %q: %s", args[0], devBanner)
}

// control kills, stops or starts a node.
func (d *devCluster) control(ctx context.Context, command string, n *devNode) error {
	id := n.conf.Node
	switch {
	case n.state == nodeRemoved:
		return fmt.Errorf("%s %s: the node has left the cluster", command, id)
	case command == "start" && n.node != nil:
		return fmt.Errorf("start %s: the node is already %s", id, n.state)
	case command == "start":
		if err := d.start(ctx, n); err != nil {
			return fmt.Errorf("start %s: %w", id, err)
		}
	case n.node == nil:
		return fmt.Errorf("%s %s: the node is already down", command, id)
	case command == "kill":
		n.stop(nodeKilled)
	default:
		n.stop(nodeStopped)
	}
	fmt.Fprintf(d.stdout, "node %s is %s\n", id, n.state)
	return nil
}

func (d *devCluster) printNodes() {
	for _, n := range d.nodes {
		var leads []string
		if n.node != nil {
			for _, s := range n.node.Statuses() {
				if n.node.Leads(s.Group) {
					leads = append(leads, s.Group)
				}
			}
		}
		state := string(n.state)
		if len(leads) > 0 {
			state += ", leader of " + strings.Join(leads, " and ")
		}
		d.print(fmt.Sprintf("node %-14s redis-cli -p %s  ", n.conf.Node, n.port()), state)
	}
}

// foregroundPoll is how often a background job checks whether it may read its terminal again.
const foregroundPoll = 200 * time.Millisecond

// maxDevLine is the length in bytes from which an input line is rejected.
const maxDevLine = 256

// readLines returns a channel with the lines of r, truncated to maxDevLine. It is never closed: at EOF the cluster
// keeps running.
func readLines(ctx context.Context, r io.Reader) <-chan string {
	// SIGTTIN would suspend a background job that reads its terminal. With the signal ignored, the read fails with EIO
	// until the job is in the foreground.
	signal.Ignore(syscall.SIGTTIN)
	lines := make(chan string)
	go func() {
		in := bufio.NewReaderSize(r, maxDevLine)
		for ctx.Err() == nil {
			start, more, err := in.ReadLine()
			line := string(start)
			for more && err == nil {
				_, more, err = in.ReadLine()
			}
			if line != "" {
				select {
				case lines <- line:
				case <-ctx.Done():
				}
			}
			if errors.Is(err, syscall.EIO) {
				time.Sleep(foregroundPoll)
			} else if err != nil {
				return
			}
		}
	}()
	return lines
}
