package console

import (
	"context"
	"fmt"
	"net/url"

	"phonond/client"
)

// leavePreview is what would change if a node left the cluster.
type leavePreview struct {
	Node  string
	Moves []string
}

func readLeave(ctx context.Context, admin *user, q url.Values) (any, error) {
	d := leavePreview{Node: q.Get("name")}
	v, err := admin.client.Do(ctx, "PHONON.NODE", "LEAVE", d.Node, "DRYRUN")
	list, _ := v.([]any)
	for _, line := range list {
		d.Moves = append(d.Moves, fmt.Sprint(line))
	}
	return d, err
}

// leave has a node leave the cluster. The node refuses it if the cluster would survive fewer failures.
func leave(ctx context.Context, admin *user, f url.Values) (string, error) {
	_, err := admin.client.Do(ctx, "PHONON.NODE", "LEAVE", f.Get("name"))
	return "The node leaves. Do not switch it off before it is gone from the list of nodes.", err
}

// moves is what is on its way to another place.
type moves struct {
	client.Places
	ReplicasPaused bool
}

func readMoves(ctx context.Context, admin *user, _ url.Values) (any, error) {
	places, err := admin.Places(ctx)
	if err != nil {
		return moves{}, err
	}
	status, err := admin.Status(ctx)
	return moves{places, status.MembersPaused}, err
}

// pauseMoves stops the moves of keys or replicas, or goes on with them.
func pauseMoves(ctx context.Context, admin *user, f url.Values) (string, error) {
	command := map[string]string{"keys": "PHONON.PLACE", "replicas": "PHONON.NODE"}[f.Get("of")]
	verb := map[string]string{"pause": "PAUSE", "go on": "RESUME"}[f.Get("do")]
	if command == "" || verb == "" {
		return "", fmt.Errorf("there is nothing to %s of %s", f.Get("do"), f.Get("of"))
	}
	_, err := admin.client.Do(ctx, command, verb)
	if verb == "PAUSE" {
		return "No " + f.Get("of") + " move until you go on.", err
	}
	return "The moves of " + f.Get("of") + " go on.", err
}
