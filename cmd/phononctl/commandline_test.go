package main

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"phonond/client/clienttest"
	"phonond/cmd/phononctl/supervisor"
)

// parse parses and validates a command line, without running its command.
func (a *app) parse(args []string) error {
	root := a.commands()
	a.line.prepare(root, args)
	a.line.command.RunE = func(*cobra.Command, []string) error { return nil }
	return root.Execute()
}

func TestFlagsMayPrecedeOrFollowTheCommand(t *testing.T) {
	for _, tt := range []struct {
		args string
		code int
		asks string // the last command that the node receives
	}{
		{"members", exitOK, "PHONON.MEMBERS"},
		{"members -o json", exitOK, "PHONON.MEMBERS"},
		{"-o=json members", exitOK, "PHONON.MEMBERS"},
		{"--output json members", exitOK, "PHONON.MEMBERS"},
		{"members --tls=false", exitOK, "PHONON.MEMBERS"},
		{"--tls --tls=0 --timeout 5s --user default members", exitOK, "PHONON.MEMBERS"},
		{"members --", exitOK, "PHONON.MEMBERS"},
		{"members --ttl 3s", exitUsage, ""},
		{"members -- true", exitUsage, ""},
		{"regions", exitOK, "PHONON.REGIONS"},
		{"groups", exitOK, "PHONON.GROUPS"},
		{"digest -o table us-east-1", exitOK, "PHONON.DIGEST us-east-1"},
		{"transfer-leader --timeout 9s system -o json usw1-a", exitOK, "PHONON.TRANSFER-LEADER system usw1-a"},
		{"locks", exitOK, "LOCK.LIST 0 COUNT 20000"},
		{"--older 5m locks --match a* --no-ttl", exitOK, "LOCK.LIST 0 COUNT 20000 MATCH a* OLDER 300000 NOTTL"},
		{"locks a", exitUsage, ""},
		{"lock info nightly", exitOK, "LOCK.INFO nightly"},
		{"lock -o json info nightly", exitOK, "LOCK.INFO nightly"},
		{"lock info", exitUsage, ""},
		{"lock info a b", exitUsage, ""},
		{"lock force job 7", exitOK, "LOCK.FORCE job 7 REASON "},
		{"--reason tests lock force job 7", exitOK, "LOCK.FORCE job 7 REASON tests"},
		{"lock force job 7 --reason=a=b", exitOK, "LOCK.FORCE job 7 REASON a=b"},
		{"lock force job x", exitFailed, ""},
		{"lock force job", exitUsage, ""},
		{"lock audit", exitOK, "LOCK.AUDIT"},
		{"lock audit job", exitUsage, ""},
		{"lock", exitUsage, ""},
		{"lock job", supervisor.ExitInternal, ""},
		{"lock --bogus job -- true", supervisor.ExitInternal, ""},
		{"lock --wait 5 job true", supervisor.ExitInternal, ""},
		{"lock -ttl 3s job true", supervisor.ExitInternal, ""},
		{"--bogus lock job", exitUsage, ""},
		{"lock info --timeout x job", exitUsage, ""},
		{"lock info --limit 0 -- true", supervisor.ExitInternal, ""},
		{"sessions", exitOK, "SESSION.LIST"},
		{"sessions close 1f", exitOK, "SESSION.CLOSE 1f FORCE"},
		{"sessions end 1f", exitUsage, ""},
		{"mirror status", exitOK, "PHONON.MIRROR STATUS"},
		{"mirror status us-west-1", exitFailed, "PHONON.MIRROR STATUS us-west-1"},
		{"mirror resync us-east-1", exitOK, "PHONON.MIRROR RESYNC us-east-1"},
		{"mirror verify --timeout=5s", exitOK, "PHONON.MIRROR VERIFIED"},
		{"import", exitUsage, ""},
		{"import more --from x", exitUsage, ""},
		{"export --to redis://a --db 1 --db 1:0 --exclude a --exclude b --parallel 0", exitUsage, ""},
		{"version", exitOK, ""},
		{"--version", exitOK, ""},
		{"help", exitOK, ""},
		{"help members", exitOK, ""},
		{"help lock info", exitOK, ""},
		{"--help", exitOK, ""},
		{"lock job -h", exitOK, ""},
		{"lock -h", exitOK, ""},
		{"lock job --help -- true", exitOK, ""},
		{"mirror status --help", exitOK, ""},
		{"", exitUsage, ""},
		{"--tls", exitUsage, ""},
		{"nodes", exitUsage, ""},
		{"nodes --help", exitUsage, ""},
		{"members ---tls", exitUsage, ""},
		{"members --=x", exitUsage, ""},
		{"members --addr", exitUsage, ""},
		{"members --addr -- x", exitUsage, ""},
		{"members --timeout 5", exitUsage, ""},
		{"members --tls=maybe", exitUsage, ""},
		{"members -", exitUsage, ""},
	} {
		replies := map[string]any{
			"LOCK.LIST":                      l{"0", l{}},
			"LOCK.FORCE":                     1,
			"LOCK.AUDIT":                     l{},
			"SESSION.LIST":                   l{},
			"SESSION.CLOSE":                  1,
			"LOCK.STATS":                     m{},
			"PHONON.DIGEST":                  l{},
			"PHONON.MIRROR STATUS us-east-1": mirrors["PHONON.MIRROR STATUS"],
			"PHONON.MIRROR RESYNC us-east-1": clienttest.Status("OK"),
		}
		maps.Copy(replies, cluster)
		maps.Copy(replies, mirrors)
		node := clienttest.Start(t, replies)
		t.Setenv("PHONONCTL_ADDR", node.Addr)
		code, stdout, stderr := run(strings.Fields(tt.args)...)
		asks := ""
		followUp := func(s string) bool {
			return s != tt.asks && slices.Contains([]string{"LOCK.DEADLOCKS", "PHONON.GROUPS", "PHONON.STATUS"}, s)
		}
		if all := slices.DeleteFunc(node.Received(), followUp); len(all) > 0 {
			asks = all[len(all)-1]
		}
		if code != tt.code || asks != tt.asks {
			t.Errorf("%s: exit code %d, want %d; the node received %q, want %q\n%s",
				tt.args, code, tt.code, asks, tt.asks, stderr)
		}
		failed, silent := code != exitOK, tt.args == "sessions close 1f"
		if failed != (stdout == "") && !silent || failed && stderr == "" {
			t.Errorf("%s: exit code %d\nstandard output: %s\nstandard error: %s", tt.args, code, stdout, stderr)
		}
	}
}

// Flags of other commands must not appear in help or completion.
func TestHelpAndCompletionShowOnlyCommandFlags(t *testing.T) {
	for _, tt := range []struct{ args, has, lacks string }{
		{"help", "--addr", "--ttl"},
		{"help lock", "--ttl TIME", "--reason"},
		{"help lock force", "--reason TEXT", "--ttl"},
		{"help mirror", "verify [REGION]", "--ttl"},
		{"import --help", "--from URL", "--to"},
		{"__complete lo", "locks", "members"},
		{"__complete mirror ver", "verify", "status"},
		{"__complete locks --m", "--match", "--meta"},
		{"__complete lock nightly --tr", "--try", "--ttl"},
		{"__complete members -o t", "table", "--addr"},
		{"completion bash", "__start_phononctl", "#compdef"},
		{"completion zsh", "#compdef phononctl", "__start_phononctl"},
		{"completion fish", "complete -c phononctl", "#compdef"},
	} {
		code, stdout, stderr := run(strings.Fields(tt.args)...)
		if code != exitOK || !strings.Contains(stdout, tt.has) || strings.Contains(stdout, tt.lacks) {
			t.Errorf("%s: exit code %d, want %s and not %s\n%s%s", tt.args, code, tt.has, tt.lacks, stdout, stderr)
		}
	}
	if code, _, stderr := run("member"); code != exitUsage || !strings.Contains(stderr, "did you mean members?") {
		t.Errorf("member: exit code %d\n%s", code, stderr)
	}
}

// As with flock(1), no -- is needed between the lock name and the command.
func TestLockAcceptsCommandWithoutDoubleDash(t *testing.T) {
	for _, c := range []struct{ args, words, child string }{
		{"lock nightly ls -l", "nightly", "ls -l"},
		{"lock --try nightly --ttl 3s ls --ttl 5s", "nightly", "ls --ttl 5s"},
		{"lock nightly -- ls -l", "nightly", "ls -l"},
		{"lock nightly git checkout -- file", "nightly git checkout", "file"}, // rejected later, because the -- is ambiguous
		{"-p 22 lock nightly --try -- ssh -p22 -h --help -- x", "nightly", "ssh -p22 -h --help -- x"},
		{"lock nightly info -a", "nightly", "info -a"},
	} {
		a := new(app)
		err := a.parse(strings.Fields(c.args))
		if words, child := strings.Join(a.line.names, " "), strings.Join(a.line.child, " "); err != nil ||
			words != c.words || child != c.child {
			t.Errorf("%s: words %q, command %q, %v", c.args, words, child, err)
		}
	}
}
