package console

import (
	"context"
	"fmt"
	"net/url"

	"phonond/client"
)

// leavePreview lists the replica changes that removing a node would cause.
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

// leave makes a node leave the cluster. The server rejects this if it would reduce fault tolerance.
func leave(ctx context.Context, admin *user, f url.Values) (string, error) {
	_, err := admin.client.Do(ctx, "PHONON.NODE", "LEAVE", f.Get("name"))
	return "The node is leaving. Do not shut it down until it has disappeared from the node list.", err
}

// moves is the data of the page on key and replica migrations.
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

// pauseMoves pauses or resumes key migration or replica changes.
func pauseMoves(ctx context.Context, admin *user, f url.Values) (string, error) {
	command := map[string]string{"keys": "PHONON.PLACE", "replicas": "PHONON.NODE"}[f.Get("of")]
	verb := map[string]string{"pause": "PAUSE", "go on": "RESUME"}[f.Get("do")]
	if command == "" || verb == "" {
		return "", fmt.Errorf("invalid action %s for %s", f.Get("do"), f.Get("of"))
	}
	_, err := admin.client.Do(ctx, command, verb)
	if verb == "PAUSE" {
		return "No " + f.Get("of") + " move until you resume.", err
	}
	return "Resumed moving " + f.Get("of") + ".", err
}
