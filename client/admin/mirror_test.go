package admin_test

import (
	"strings"
	"testing"

	"phonond/client"
	"phonond/client/admin"
	"phonond/client/clienttest"
)

// Admin decodes mirror status and comparisons, and sends the verify and resync commands.
func TestAdminDecodesAndSendsMirrorCommands(t *testing.T) {
	replies := map[string]any{
		"PHONON.MIRROR STATUS": l{
			m{
				"region", "a",
				"node", "a1",
				"group", "b",
				"target", "h:6379",
				"role", "writer",
				"state", "full",
				"writer", "a1",
				"lag_entries", 7,
				"lag_ms", 900,
				"waiting", 5,
				"copied", 90,
				"deleted", 4,
				"commands", 100,
				"resyncs", 1,
				"error", "no memory",
				"error_ms", 12,
			},
			m{
				"region", "a",
				"node", "a2",
				"group", "",
				"state", "unknown",
				"error", "the node is unreachable",
				"error_ms", 0,
			},
		},
		"PHONON.MIRROR VERIFIED a": l{m{
			"region", "a",
			"node", "a1",
			"group", "b",
			"running", true,
			"compared", 10,
			"keys", 20,
			"missing", 1,
			"extra", 2,
			"different", 3,
			"ttl", 4,
			"examples", l{"db 0 User.1: the value differs"},
			"error", "",
			"took_ms", 31,
			"uncovered", 5,
			"uncovered_examples", l{"views_alice"},
		}},
		"PHONON.MIRROR VERIFY":   clienttest.Status("OK"),
		"PHONON.MIRROR VERIFY a": clienttest.Status("OK"),
		"PHONON.MIRROR RESYNC":   clienttest.Status("OK"),
		"PHONON.MIRROR RESYNC b": clienttest.Error("ERR region b has no mirror, only a"),
	}
	for name, options := range map[string][]clienttest.Option{"RESP3": nil, "RESP2": {clienttest.RESP2()}} {
		t.Run(name, func(t *testing.T) {
			a := open(t, client.Config{Addrs: []string{clienttest.Start(t, replies, options...).Addr}}).Admin()
			ctx := t.Context()
			status, err := a.Mirror(ctx, "")
			check(t, err, status, []admin.MirrorStatus{
				{
					Region:     "a",
					Node:       "a1",
					Group:      "b",
					Target:     "h:6379",
					Role:       "writer",
					State:      "full",
					Writer:     "a1",
					LagEntries: 7,
					LagMs:      900,
					Waiting:    5,
					Copied:     90,
					Deleted:    4,
					Commands:   100,
					Resyncs:    1,
					Error:      "no memory",
					ErrorMs:    12,
				},
				{Region: "a", Node: "a2", State: "unknown", Error: "the node is unreachable"},
			})
			verified, err := a.MirrorComparisons(ctx, "a")
			check(t, err, verified, []admin.MirrorComparison{{
				Region:            "a",
				Node:              "a1",
				Group:             "b",
				Running:           true,
				Compared:          10,
				Keys:              20,
				Missing:           1,
				Extra:             2,
				Different:         3,
				TTL:               4,
				Examples:          []string{"db 0 User.1: the value differs"},
				TookMs:            31,
				Uncovered:         5,
				UncoveredExamples: []string{"views_alice"},
			}})
			for _, region := range []string{"", "a"} {
				if err := a.VerifyMirror(ctx, region); err != nil {
					t.Errorf("verify %q: %v", region, err)
				}
			}
			if err := a.ResyncMirror(ctx, ""); err != nil {
				t.Error(err)
			}
			if err := a.ResyncMirror(ctx, "b"); err == nil || !strings.Contains(err.Error(), "only a") {
				t.Errorf("ResyncMirror of a region without a mirror = %v, want the node's error", err)
			}
		})
	}
}
