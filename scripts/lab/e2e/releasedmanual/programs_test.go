//go:build linux

package releasedmanual

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

const python = "/usr/bin/python3"

// goTests lists the tests that run the manual's Go programs and command lines, by package.
var goTests = map[string][]string{
	"client": {"TestGoClientGuideExamplesRun", "TestNobodyLeadsDuringTheDelayOfALostLock"},
	"docs/examples": {
		"TestExamplesCountEachViewOnce", "TestLockExamplePrintsItsFencingToken", "TestMeteringExamplePassesItsOwnTests",
		"TestCacheOfTheGuideStoresMergedUpdates",
	},
	"docs/test": {"TestDocumentedCommandsPrintShownOutput", "TestGoGuideMatchesTestedCode"},
	"scripts/lab/e2e/snippets": {
		"TestSnippetsThatUseACluster", "TestDevMirrorsPhononsPayloadsButNotItsLocks", "TestSnippetOfLocalReads",
		"TestSnippetsThatDeployWithoutInit", "TestSnippetsThatChangeTheTopology",
		"TestProxyConnectsAClientWithoutPasswordOrTLS",
	},

	// These need the internals of their packages, so they are today's, and only the pages are the release's.
	"cmd/phononctl": {
		"TestDocumentedMirrorSettingsCoverAllClientKeyFormats", "TestManualsRestartLoopTakesDownOneNodeAtATime",
		"TestManualsCommandsHoldAndFinishAnUpgrade",
	},
	"cluster/test/integration": {
		"TestLockTestsPassAsTheManualsLockClient", "TestClientTestsPassAsTheManualsApplication",
	},
}

func TestGoProgramsAndCommandLinesRun(t *testing.T) {
	t.Parallel()
	for pkg, tests := range goTests {
		t.Run(filepath.Base(pkg), func(t *testing.T) {
			t.Parallel()
			cmd := exec.CommandContext(t.Context(), "go", "test", "-count=1", "-vet=off", "-v",
				"-run", "^("+strings.Join(tests, "|")+")$", "./"+pkg)
			cmd.Dir = tree
			output, err := cmd.CombinedOutput()
			for _, test := range tests {
				if !strings.Contains(string(output), "\n--- PASS: "+test+" ") {
					t.Errorf("%s has failed, was skipped, or does not exist", test)
				}
			}
			if err != nil || t.Failed() {
				t.Errorf("%s: %v\n%s", cmd, err, output)
			}
		})
	}
}

func TestPythonProgramsRun(t *testing.T) {
	t.Parallel()
	cmd := exec.CommandContext(t.Context(), python, "-B", "-m", "unittest", "--buffer", "tests.test_docs")
	cmd.Dir = filepath.Join(tree, "client/python")
	cmd.Env = append(os.Environ(), "PHONOND="+filepath.Join(tree, "bin/phonond"))
	output, err := cmd.CombinedOutput()
	summary := regexp.MustCompile(`(?m)^Ran (\d+) tests in .*\n\nOK$`).FindSubmatch(output) // skips would follow OK
	if err != nil || summary == nil {
		t.Fatalf("%s: %v\n%s", cmd, err, output)
	}
	ran, _ := strconv.Atoi(string(summary[1]))
	wantAtLeast(t, "tests of Python programs", ran, 13)
}
