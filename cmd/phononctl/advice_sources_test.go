package main

import (
	"go/scanner"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

// followedElsewhere names the test that runs a suggested command, for those that advice_test.go does not run.
// Those of "place --default", "records aggregator", "records forget", "records resolve", "mirror resync" and
// "backup --nightly" cover only the state or the command, and not one in the other.
var followedElsewhere = map[string]string{
	"sessions":                "TestAdviceForFullMemoryLeadsToLeakedSessions",
	"sessions close --holder": "TestAdviceForFullMemoryLeadsToLeakedSessions",
	"backup":                  "TestBackupAndRestoreFailuresLoseNoData", "backup verify": "TestBackupAndRestoreFailuresLoseNoData",
	"backup --nightly": "TestOneMachineDoesTheWorkWhileANodeIsDown",
	"restore":          "TestLongOperationsSurviveFaults", "restore --cancel": "TestLongOperationsSurviveFaults",
	"restore --replace": "TestLongOperationsSurviveFaults", "recover": "TestLongOperationsSurviveFaults",
	"import": "TestLongOperationsSurviveFaults", "import --cancel": "TestLongOperationsSurviveFaults",
	"import --from": "TestStatusSuggestsSkipFlagAfterImportHitsExistingKey",
	"place":         "TestLongOperationsSurviveFaults", "place --cancel": "TestLongOperationsSurviveFaults",
	"place --pause": "TestLongOperationsSurviveFaults", "place --resume": "TestLongOperationsSurviveFaults",
	"place --default": "TestPlaceCommandOutputAndUsageErrors", "node leave --cancel": "TestLongOperationsSurviveFaults",
	"upgrade hold": "TestLongOperationsSurviveFaults", "upgrade finish": "TestLongOperationsSurviveFaults",
	"records drop": "TestOperatorListsRetriesAndDropsRecords", "records retry": "TestOperatorListsRetriesAndDropsRecords",
	"records aggregator":       "TestRecordsShowsAnAggregatorAndForgetsItsSource",
	"records forget":           "TestRecordsShowsAnAggregatorAndForgetsItsSource",
	"records resolve":          "TestRecordsResolveSaysWhatEachWayCostsFirst",
	"records resolve --accept": "TestOperatorResolvesEachMismatchAsAdvised",
	"records resolve --db":     "TestOperatorResolvesEachMismatchAsAdvised",
	"records forget --db":      "TestOperatorResolvesEachMismatchAsAdvised",
	"mirror status":            "TestMirrorFollowsRestoreIntoNewCluster",
	"mirror resync":            "TestMirrorFollowsRestoreIntoNewCluster",
	"lock":                     "TestCommandsSeeAllDatabasesAndDeadlocks",
	"lock force":               "TestCommandsSeeAllDatabasesAndDeadlocks",
	"region":                   "TestAdviceSucceedsInTheStateThatSuggestsIt",
}

// A suggestion ends at punctuation. Its arguments may be placeholders or format verbs.
var suggestion = regexp.MustCompile(`phononctl((?: +[-\w%\[\]]+)+)`)

// prose lists the words that follow the program's name in sentences about it.
var prose = strings.Fields("can needs of process reads supports there to was wrote %s")

// commandOf returns the subcommands and the flags in a suggestion, and fails the test if there are no such.
func commandOf(t *testing.T, root *cobra.Command, where, text string) string {
	c, words, key := root, strings.Fields(text), []string{}
	for len(words) > 0 {
		i := slices.IndexFunc(c.Commands(), func(sub *cobra.Command) bool { return sub.Name() == words[0] })
		if i < 0 {
			break
		}
		c, key, words = c.Commands()[i], append(key, words[0]), words[1:]
	}
	if c == root && !slices.Contains(prose, words[0]) {
		t.Errorf("%s suggests phononctl%s, which is no command", where, text)
	}
	for _, word := range words {
		if name, isFlag := strings.CutPrefix(word, "--"); isFlag && name != "" && c != root {
			key = append(key, word)
			if c.Flag(name) == nil {
				t.Errorf("%s suggests phononctl%s, which has no flag %s", where, text, word)
			}
		}
	}
	return strings.Join(key, " ")
}

// helpTopic matches the declaration of a command's help, whose examples help_test.go checks.
var helpTopic = regexp.MustCompile(`(?ms)^var \w+ = (map\[string\])?topic\{$.*?^\}$`)

// messages returns the texts of a source file that users may see, except for help topics.
func messages(path string, source []byte) (texts []string) {
	if filepath.Ext(path) != ".go" {
		return []string{string(source)}
	}
	source = helpTopic.ReplaceAll(source, nil)
	var s scanner.Scanner
	s.Init(token.NewFileSet().AddFile(path, -1, len(source)), source, nil, 0)
	for _, kind, literal := s.Scan(); kind != token.EOF; _, kind, literal = s.Scan() {
		if text, err := strconv.Unquote(literal); kind == token.STRING && err == nil {
			texts = append(texts, text)
		}
	}
	return texts
}

// eachSource calls f with the files that have the product's messages, and with its tests.
func eachSource(t *testing.T, f func(path string, source []byte)) {
	for _, dir := range []string{"cmd", "cluster", "client", "fsm", "redisproto", "docs/monitoring"} {
		mustSucceed(t, filepath.WalkDir("../../"+dir, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !slices.Contains([]string{".go", ".html", ".yaml"}, filepath.Ext(path)) ||
				strings.Contains(path, "testdata") {
				return err
			}
			source, err := os.ReadFile(path)
			f(path, source)
			return err
		}))
	}
}

func TestEverySuggestedCommandExistsAndIsRunByATest(t *testing.T) {
	root, followed, tests := new(app).commands(), map[string]bool{"": true}, ""
	root.InitDefaultHelpCmd()
	for _, c := range adviceCases {
		followed[commandOf(t, root, "a test", " "+c.advice)] = true
	}
	for _, command := range inspections {
		followed[commandOf(t, root, "a test", " "+command)] = true
	}
	eachSource(t, func(path string, source []byte) {
		if strings.HasSuffix(path, "_test.go") {
			tests += strings.Join(regexp.MustCompile(`func Test\w+\(`).FindAllString(string(source), -1), "")
			return
		}
		if strings.HasPrefix(filepath.Base(path), "help") { // examples, which help_test.go checks
			return
		}
		for _, text := range messages(path, source) {
			for _, match := range suggestion.FindAllStringSubmatch(text, -1) {
				if key := commandOf(t, root, path, match[1]); !followed[key] && followedElsewhere[key] == "" {
					t.Errorf("%s suggests phononctl %s: add a case to adviceCases", path, key)
				}
			}
		}
	})
	for command, test := range followedElsewhere {
		if !strings.Contains(tests, "func "+test+"(") {
			t.Errorf("the test of phononctl %s does not exist: %s", command, test)
		}
	}
}
