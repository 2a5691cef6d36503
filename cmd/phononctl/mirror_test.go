package main

import (
	"maps"
	"strings"
	"testing"

	"phonond/client/clienttest"
)

// mirrors holds the replies of a fake node whose cluster has a mirror in one region.
var mirrors = map[string]any{
	"PHONON.MIRROR STATUS": l{
		m{
			"region", "us-east-1", "node", "use1-a", "group", "us-east-1", "target", "10.0.0.5:6379", "role", "writer",
			"state", "ok", "writer", "use1-a", "lag_entries", 2, "lag_ms", 4, "waiting", 3, "copied", 1200,
			"deleted", 17, "commands", 1900, "resyncs", 1, "error", "dial tcp 10.0.0.5:6379: refused",
			"error_ms", 61200,
		},
		m{
			"region", "us-east-1", "node", "use1-b", "group", "us-east-1", "target", "10.0.0.5:6379", "role", "standby",
			"state", "ok", "writer", "use1-a", "error_ms", -1,
		},
		m{"region", "us-east-1", "node", "use1-c", "group", "", "state", "unknown", "error", "the node is unreachable"},
	},
	"PHONON.MIRROR RESYNC":           clienttest.Status("OK"),
	"PHONON.MIRROR VERIFY":           clienttest.Status("OK"),
	"PHONON.MIRROR STATUS us-west-1": clienttest.Error("ERR region us-west-1 has no mirror, only us-east-1"),
	"PHONON.MIRROR VERIFIED": l{m{
		"region", "us-east-1", "node", "use1-a", "group", "us-east-1", "compared", 1200, "keys", 1200, "took_ms", 31,
	}},
}

func TestMirrorOutputMatchesGoldenFiles(t *testing.T) {
	node := clienttest.Start(t, mirrors)
	for _, verb := range []string{"status", "resync", "verify"} {
		for _, format := range []string{"table", "json"} {
			code, stdout, stderr := run("--addr", node.Addr, "-o", format, "mirror", verb)
			if code != exitOK || strings.Contains(stderr, "deletes") != (verb == "resync") {
				t.Errorf("%s: exit code %d, %s", verb, code, stderr)
			}
			golden(t, "mirror-"+verb+"."+format, stdout)
		}
	}
}

func TestResyncOfRefusedMirrorNeedsItsRegionAndAConfirmation(t *testing.T) {
	refused := l{m{
		"region", "east", "node", "a", "group", "east", "target", "10.0.0.5:6379", "state", "refused", "error", "newer values",
	}}
	for _, tt := range []struct {
		status      any
		stdin, args string
		code        int
		says        string
	}{
		{refused, "", "--yes", exitFailed, "region east is refused: newer values"},
		{refused, "", "east", exitUsage, "The Redis 10.0.0.5:6379 of region east may hold their only copy"},
		{refused, "no\n", "east", exitFailed, "nothing was changed"},
		{refused, "yes\n", "east", exitOK, "Resync started"},
		{refused, "", "east --yes", exitOK, "Resync started"},
		{clienttest.Error("NOPERM no permissions"), "", "east", exitUsage, "state is unknown"},
		{mirrors["PHONON.MIRROR STATUS"], "", "east", exitOK, "Resync started"},
	} {
		node := clienttest.Start(t, map[string]any{
			"PHONON.MIRROR":             tt.status,
			"PHONON.MIRROR RESYNC east": clienttest.Status("OK"),
		})
		expect(t, tt.stdin, "--addr "+node.Addr+" mirror resync "+tt.args, tt.code, tt.says)
		if sent := strings.Contains(strings.Join(node.Received(), "\n"), "RESYNC"); sent != (tt.code == exitOK) {
			t.Errorf("%s: the node received %q", tt.args, node.Received())
		}
	}
}

// verify fails if keys differ, if the comparison is incomplete, or if the mirror lags.
func TestMirrorVerifyFailsOnDifferencesOrLag(t *testing.T) {
	east := func(pairs ...any) l {
		return l{append(m{"region", "us-east-1", "node", "use1-a", "group", "us-west-1"}, pairs...)}
	}
	for _, tt := range []struct {
		name             string
		status, verified any // replies to MIRROR STATUS and VERIFIED; nil keeps those in the mirrors variable
		args, out, err   string
	}{
		{
			name:     "differs",
			verified: east("different", 1, "ttl", 2, "examples", l{"db 1 User.1: the value differs"}),
			out:      "User.1",
			err:      "the mirror differs from the cluster: 3 keys",
		},
		{
			name:     "aborted",
			verified: east("error", "use1-a has lost its\nconnection"),
			out:      "us-west-1",
			err:      "comparison incomplete: use1-a has lost its?connection",
		},
		{name: "nothing", verified: l{}, out: "REGION", err: "nothing was compared"},
		{
			name:   "behind",
			status: east("role", "writer", "state", "ok", "waiting", 7, "lag_ms", 3000),
			err:    "us-east-1: 7 keys of group us-west-1 are queued, lag 3s",
		},
		{
			name:     "incomplete",
			status:   east("role", "writer", "state", "incomplete"),
			verified: east("missing", 1),
			out:      "us-west-1",
			err:      "differs from the cluster: 1 keys",
		},
		{name: "resyncing", status: east("role", "writer", "state", "resync", "error", "an old one"), err: "state resync\n"},
		{name: "full", status: east("role", "writer", "state", "full", "error", "no memory"), err: "state full: no memory"},
		{
			name:   "no writer",
			status: east("role", "standby", "state", "refused", "error", "read-only"),
			err:    "no node mirrors group us-west-1: read-only",
		},
		{name: "no mirror", args: "us-west-1", err: "region us-west-1 has no mirror, only us-east-1"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			replies := maps.Clone(mirrors)
			if tt.status != nil {
				replies["PHONON.MIRROR STATUS"] = tt.status
			}
			if tt.verified != nil {
				replies["PHONON.MIRROR VERIFIED"] = tt.verified
			}
			node := clienttest.Start(t, replies)
			code, stdout, stderr := run(append([]string{"--addr", node.Addr, "--timeout", "200ms", "mirror", "verify"},
				strings.Fields(tt.args)...)...)
			if code != exitFailed || !strings.Contains(stdout, tt.out) || tt.out == "" && stdout != "" ||
				!strings.Contains(stderr, tt.err) {
				t.Errorf("exit code %d\n%s\n%s", code, stdout, stderr)
			}
		})
	}
}

func TestMirrorVerifyWarnsOfCachedKeysThatAreNotMirrored(t *testing.T) {
	const example = `database 0, "views_alice": add a pattern such as "views_*" to include`
	replies := maps.Clone(mirrors)
	replies["PHONON.MIRROR VERIFIED"] = l{
		m{"region", "us-east-1", "node", "use1-a", "group", "us-east-1", "uncovered", 30, "uncovered_examples", l{example}},
		m{"region", "us-east-1", "node", "use1-a", "group", "us-west-1", "uncovered", 12},
	}
	node := clienttest.Start(t, replies)
	for _, format := range []string{"table", "json"} {
		code, stdout, stderr := run("--addr", node.Addr, "-o", format, "mirror", "verify")
		if code != exitOK || !strings.Contains(stderr, "do not cover: 42.") || !strings.Contains(stderr, example) {
			t.Errorf("%s: exit code %d\n%s", format, code, stderr)
		}
		if strings.Contains(stdout, "views_alice") != (format == "json") {
			t.Errorf("%s: standard output is\n%s", format, stdout)
		}
	}
}

func TestMirrorRejectsInvalidArguments(t *testing.T) {
	for args, verb := range map[string]string{
		"mirror":            "status|resync|verify",
		"mirror start":      "status|resync|verify",
		"mirror status a b": "status",
		"mirror verify a b": "verify",
	} {
		if code, stdout, stderr := run(strings.Fields(args)...); code != exitUsage || stdout != "" ||
			!strings.Contains(stderr, "usage: phononctl mirror "+verb+" [REGION]") {
			t.Errorf("%s: exit code %d\n%s\n%s", args, code, stdout, stderr)
		}
	}
}
