package console

import (
	"html"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// suggestedCommands returns the arguments of a page's commands for records, as a shell would split them.
func suggestedCommands(t *testing.T, page string) (commands [][]string) {
	t.Helper()
	for _, m := range regexp.MustCompile(`<code>phononctl records (.*?)</code>`).FindAllStringSubmatch(page, -1) {
		shown := regexp.MustCompile(` +`).ReplaceAllString(html.UnescapeString(m[1]), " ") // as a browser shows it
		out, err := exec.Command("bash", "-c", `printf '%s\0' `+shown).Output()
		if err != nil {
			t.Fatalf("%s: %v", shown, err)
		}
		commands = append(commands, strings.Split(strings.TrimSuffix(string(out), "\x00"), "\x00"))
	}
	return commands
}

func TestSuggestedCommandsNameTheRecord(t *testing.T) {
	for _, name := range []string{"views", "it's <b> $HOME", "two  spaces", "a\nb\u202e\\'", "夜"} {
		record := l{"resource", name, "generation", 7, "state", "dead", "error", "rejected",
			"payload", strings.Repeat("x", shownPayloadBytes+1)}
		replies := cluster()
		replies["REF.INSPECT"], replies["REF.RECORDS"] = l{record}, l{record}
		c := open(t, replies)
		for path, want := range map[string][][]string{
			recordLink(0, name, 7): {{"retry", name, "7"}, {"show", "--payload", name, "7"}},
			recordLink(1, name, 7): {
				{"retry", "--db", "1", name, "7"}, {"show", "--payload", "--db", "1", name, "7"},
			},
			recordsLink("dead", name): {{"retry", "--all", "--prefix", name}},
		} {
			if got := suggestedCommands(t, get(t, c, path)); !slices.EqualFunc(got, want, slices.Equal) {
				t.Errorf("%s suggests %q, want %q", path, got, want)
			}
		}
	}
}

func TestSuggestedCommandDoesNotPassANameAsAFlag(t *testing.T) {
	replies := cluster()
	replies["REF.INSPECT"] = l{l{"resource", "--all", "generation", 7, "state", "dead", "error", "rejected"}}
	get(t, open(t, replies), recordLink(0, "--all", 7), "<code>phononctl records retry -- --all 7</code>")
}
