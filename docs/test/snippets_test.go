package docs_test

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"phonond/scripts/harness/testtool"
)

// What runs a snippet, or why nothing does.
const (
	byTutorial  = "tutorial_test.go"
	byGoGuide   = "the tests that guide_test.go compares it with"
	byWorkspace = "TestEditorRecipeOpensTheWorkspace"
	byPython    = "client/python/tests/test_docs.py"
	byExamples  = "the tests of docs/examples"
	bySnippets  = "scripts/lab/e2e/snippets"
	byPhononctl = "the tests of cmd/phononctl"
	byDeploy    = "make deploy"
	byDrill     = "make drill"
	byChart     = "make chart"
	byPublished = "make published"
	byGenerator = "make performance"
	byPackages  = "make try-packages"

	makeTargets = "nothing: it calls targets that build or test phonond"
	fragment    = "nothing: it declares a command that does not exist"
)

// snippets counts each page's snippets by what runs them.
var snippets = map[string]map[string]int{
	"../README.md":               {byTutorial: 1, byPython: 2, makeTargets: 1},
	"../client/python/README.md": {byPython: 1},
	"develop/benchmarks.md":      {byGenerator: 5},
	"develop/contributing.md":    {byPublished: 1, makeTargets: 1},
	"develop/recipes.md":         {byWorkspace: 1, makeTargets: 1, fragment: 1},
	"develop/testing.md":         {makeTargets: 1},
	"examples/README.md":         {bySnippets: 1},
	"operate/backup.md":          {bySnippets: 2},
	"operate/deploy.md":          {byDeploy: 4, bySnippets: 1},
	"operate/install.md":         {byDeploy: 1, byPublished: 1},
	"operate/kubernetes.md":      {byChart: 14},
	"operate/load-balancer.md":   {byDeploy: 1},
	"operate/mirror.md":          {byPhononctl: 2, bySnippets: 1},
	"operate/monitoring.md":      {bySnippets: 1},
	"operate/nightly-backups.md": {byDrill: 3, bySnippets: 1},
	"operate/security.md":        {bySnippets: 1},
	"operate/settings.md":        {byDeploy: 1, bySnippets: 1},
	"operate/topology.md":        {byDeploy: 1, bySnippets: 3},
	"operate/troubleshoot.md":    {bySnippets: 1},
	"operate/upgrades.md":        {bySnippets: 1, byPhononctl: 1},
	"operate/users.md":           {bySnippets: 1},
	"operate/without-init.md":    {bySnippets: 2},
	"reference/aggregators.md":   {byExamples: 1},
	"reference/commands.md":      {bySnippets: 2},
	"reference/configuration.md": {bySnippets: 1},
	"reference/performance.md":   {byGenerator: 8},
	"reference/python.md":        {byPython: 1},
	"start/concepts.md":          {bySnippets: 1},
	"start/tutorial.md":          {byTutorial: 11},
	"use/aggregators.md":         {byPython: 3},
	"use/django.md":              {byPython: 3},
	"use/failover.md":            {bySnippets: 1},
	"use/go-client.md":           {byGoGuide: 8, byPublished: 1}, // and one that the published manual omits
	"use/import.md":              {bySnippets: 3},
	"use/lock-command.md":        {bySnippets: 2},
	"use/locks.md":               {byPython: 2},
	"use/logs.md":                {byPython: 1},
	"use/phonon.md":              {bySnippets: 3},
	"use/port-phonon.md":         {byPython: 1},
	"use/python.md":              {byPython: 4, bySnippets: 1, byPackages: 1},
	"use/reads.md":               {bySnippets: 2},
	"use/redis-locks.md":         {byPython: 2, bySnippets: 1},
	"use/references.md":          {byPython: 2},
}

var (
	anyBlock    = regexp.MustCompile("(?ms)^ *```(\\w*)(.*?)^ *```")
	unpublished = regexp.MustCompile(`(?s)<!-- make module leaves this out -->.*?<!-- to here -->`)
	makeCommand = regexp.MustCompile(`(?m)^make ([a-z-]+)`)
)

// TestEverySnippetIsAccountedFor fails when a page gains or loses a snippet, or calls a target that does not exist.
// A snippet is a fenced block in any language but text and mermaid.
func TestEverySnippetIsAccountedFor(t *testing.T) {
	makefiles := read(t, "../Makefile") + read(t, "../scripts/checks.mk") + read(t, "../scripts/lab/lab.mk")
	for _, page := range pages(t) {
		found, listed := 0, 0
		for _, block := range anyBlock.FindAllStringSubmatch(unpublished.ReplaceAllString(read(t, page), ""), -1) {
			if block[1] != "text" && block[1] != "mermaid" {
				found++
			}
			for _, command := range makeCommand.FindAllStringSubmatch(block[2], -1) {
				if !strings.Contains(makefiles, "\n"+command[1]+":") {
					t.Errorf("%s: %s: there is no such target", page, command[0])
				}
			}
		}
		for _, n := range snippets[page] {
			listed += n
		}
		if found != listed {
			t.Errorf("%s has %d snippets, but this test lists %d; run a new snippet in %s and list it here, "+
				"or mark output with ```text", page, found, listed, bySnippets)
		}
	}
}

func TestEditorRecipeOpensTheWorkspace(t *testing.T) {
	testtool.Need(t, "bash")
	cmd := exec.CommandContext(t.Context(), "bash", "-ec", anyBlock.FindStringSubmatch(read(t, "develop/recipes.md"))[2])
	cmd.Dir, cmd.Env, cmd.Stderr = "..", append(os.Environ(), "GOWORK=off"), os.Stderr
	output, err := cmd.Output()
	if modules := strings.Fields(string(output)); err != nil || len(modules) != 5 {
		t.Errorf("got the modules %q, %v; want five", modules, err)
	}
}
