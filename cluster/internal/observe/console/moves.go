package console

import (
	"slices"

	"phonond/client/admin"
)

// moves is the data of the page on key and replica migrations.
type moves struct {
	admin.Places
	ReplicasPaused bool
	// Whether the user may pause or resume, whichever the page offers.
	MayToggleKeys, MayToggleReplicas bool
	Blocked                          bool // the system group cannot store changes
}

func readMoves(r *request) (any, error) {
	places, err := r.Places(r.ctx)
	if err != nil {
		return nil, err
	}
	status, err := r.Status(r.ctx)
	blocked := slices.ContainsFunc(status.Health, func(g admin.GroupHealth) bool {
		return g.Group == "system" && !g.Writable
	})
	toggle := map[bool]string{false: "PAUSE", true: "RESUME"}
	return moves{
		Places:            places,
		ReplicasPaused:    status.MembersPaused,
		MayToggleKeys:     r.may("PHONON.PLACE", toggle[places.Paused]),
		MayToggleReplicas: r.may("PHONON.NODE", toggle[status.MembersPaused]),
		Blocked:           blocked,
	}, err
}

// controlMoves pauses or resumes key migration or replica changes.
func controlMoves(r *request) (string, error) {
	of := r.query.Get("of")
	command := map[string]string{"keys": "PHONON.PLACE", "replicas": "PHONON.NODE"}[of]
	verb := map[string]string{"pause": "PAUSE", "go on": "RESUME"}[r.query.Get("do")]
	if command == "" || verb == "" {
		return "", refuse("invalid action " + r.query.Get("do") + " for " + of)
	}
	_, err := r.client.Do(r.ctx, command, verb)
	if verb == "PAUSE" {
		return "No " + of + " move until you resume.", err
	}
	return "Resumed moving " + of + ".", err
}
