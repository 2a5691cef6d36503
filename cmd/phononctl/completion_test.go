package main

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/client/clienttest"
)

// completionReplies holds the fake node's replies to shell completion queries.
var completionReplies = map[string]any{
	"PHONON.PLACE LIST": m{
		"rules", l{m{"prefix", "eu:", "region", "eu-west-1"}, m{"prefix", "", "region", "primary"}},
	},
	"LOCK.LIST 0 COUNT 20000": l{
		"0", l{m{"key", "nightly", "native", 1}, m{"key", "a;reboot", "native", 1}, m{"key", "$(reboot)", "native", 1}},
	},
	"LOCK.LIST 0 COUNT 20000 MATCH job-*": l{"7", l{m{"key", "job-text", "native", 0}, m{"key", "job-1", "native", 1}}},
	"LOCK.LIST 7 COUNT 20000 MATCH job-*": l{"0", l{m{"key", "job-2.lock", "native", 0}}},
	"LOCK.INFO job-1":                     m{"holders", l{m{"owner", "worker\n7", "token", 281474976710658}}},
	"SESSION.LIST":                        l{m{"id", "1f", "name", "importer"}, m{"id", "2f", "name", ""}},
	"SCAN": func(args []string) any {
		if strings.Join(args, " ") != "SCAN 0 match phonon_im*.nodelist count 1000" {
			return clienttest.Error("ERR " + strings.Join(args, " "))
		}
		return l{"0", l{"phonon_images.nodelist"}}
	},
}

func TestShellCompletionQueriesCluster(t *testing.T) {
	replies := maps.Clone(cluster)
	maps.Copy(replies, completionReplies)
	node := clienttest.Start(t, replies, clienttest.Password("secret"))
	t.Setenv("PHONONCTL_PASSWORD", "secret")
	for args, want := range map[string]string{
		"node leave ":                 "use1-a usw1-a",
		"node remove usw":             "usw1-a",
		"node may-restart --wait use": "use1-a",
		"node leave use1-a ":          "",
		"transfer-leader ":            "system us-west-1",
		"transfer-leader system ":     "usw1-b",
		"digest sys":                  "system",
		"recover us":                  "us-west-1",
		"region witness ":             "us-east-1 us-west-1",
		"region add ":                 "",
		"mirror verify us-e":          "us-east-1",
		"place ":                      "eu:",
		"place eu: ":                  "us-east-1 us-west-1 spread default everywhere home",
		"lock info ":                  "nightly",
		"lock info job-":              "job-1 job-2.lock",
		"lock force job-1 ":           "281474976710658\tworker\\n7",
		"lock info job$(":             "",
		"references im":               "images",
		"sessions close ":             "1f\timporter 2f",
		"members ":                    "",
		"--password guess digest sys": "",
	} {
		words := strings.Split(args, " ")
		code, stdout, stderr := run(slices.Concat([]string{"__complete", "--addr", node.Addr}, words)...)
		offered, directive, _ := strings.Cut("\n"+stdout, "\n:")
		if got := strings.ReplaceAll(strings.TrimPrefix(offered, "\n"), "\n", " "); code != exitOK || got != want ||
			directive != "4\n" || strings.Count(stderr, "\n") != 1 {
			t.Errorf("%q: exit code %d, %q, want %q; directive %q\n%s", args, code, got, want, directive, stderr)
		}
	}
}

// The user is waiting, so an unresponsive cluster yields no candidates rather than a long delay.
func TestShellCompletionTimesOutQuickly(t *testing.T) {
	node := clienttest.Start(t, nil)
	node.Hang()
	for _, args := range [][]string{{"digest", ""}, {"lock", "info", "a"}, {"references", ""}} {
		began := time.Now()
		_, stdout, _ := run(append([]string{"__complete", "--addr", node.Addr}, args...)...)
		if took := time.Since(began); took >= defaultTimeout || stdout != ":4\n" {
			t.Errorf("completing %q printed %q after %v, want no candidates and no long wait", args, stdout, took)
		}
	}
}

func TestShellCompletionLimitsCandidates(t *testing.T) {
	var list l
	for range 1000 {
		list = append(list, m{"key", "job", "native", 1})
	}
	node := clienttest.Start(t, map[string]any{"LOCK.LIST": l{"7", list}})
	_, stdout, _ := run("__complete", "--addr", node.Addr, "lock", "info", "j")
	if asked := node.Received(); strings.Count(stdout, "job\n") != maxCompletions || len(asked) != 1 {
		t.Errorf("completion printed %q after the queries %q, want maxCompletions candidates from one query", stdout, asked)
	}
}
