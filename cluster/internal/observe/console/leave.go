package console

import (
	"errors"
	"fmt"
	"strings"

	"github.com/redis/go-redis/v9"

	"phonond/cluster/status"
)

// removalVerb returns the subcommand of PHONON.NODE that takes a node in a state out of the cluster. A node that runs
// hands over its replicas first, which one that is down cannot.
func removalVerb(state string) string {
	if state == status.NodeDown || state == status.NodeUnreachable {
		return "REMOVE"
	}
	return "LEAVE"
}

// leavePreview lists the replica changes that removing a node would cause.
type leavePreview struct {
	Node, State string // State is "" if the node is no member
	Verb        string // leave or remove
	Moves       []string
	Refusal     string // why the node may not be removed now
	Forcible    bool   // --force overrides the refusal
}

func readLeave(r *request) (any, error) {
	cluster, err := r.Status(r.ctx)
	d := leavePreview{Node: r.query.Get("name")}
	d.State = cluster.StateOf(d.Node)
	if err != nil || d.State == "" {
		return d, err
	}
	verb := removalVerb(d.State)
	d.Verb = strings.ToLower(verb)
	v, err := r.client.Do(r.ctx, "PHONON.NODE", verb, d.Node, "DRYRUN")
	if reply, ok := errors.AsType[redis.Error](err); ok && strings.HasPrefix(reply.Error(), "ERR ") {
		d.Refusal, err = reason(err), nil
	}
	list, _ := v.([]any)
	for _, line := range list {
		if text := fmt.Sprint(line); isRefusal(text) {
			d.Refusal = text
		} else {
			d.Moves = append(d.Moves, text)
		}
	}
	d.Refusal, _, d.Forcible = strings.Cut(d.Refusal, ". Use --force ")
	return d, err
}

// leave takes a node out of the cluster, in the way that the preview has described. The server rejects this if it would
// reduce fault tolerance, or if the node has gone down or come back since.
func leave(r *request) (string, error) {
	node := r.query.Get("name")
	if r.query.Get("do") == "remove" {
		_, err := r.client.Do(r.ctx, "PHONON.NODE", "REMOVE", node)
		return "Node " + node + " was removed from the cluster.", err
	}
	_, err := r.client.Do(r.ctx, "PHONON.NODE", "LEAVE", node)
	return "Node " + node + " is leaving. Do not shut it down until it has disappeared from the overview.", err
}
