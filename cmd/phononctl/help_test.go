package main

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

// listedCommands returns the commands that a help page lists.
func listedCommands(page string) (names []string) {
	for _, section := range regexp.MustCompile(`(?m)^.*[Cc]ommands:\n(  .*\n)+`).FindAllString(page, -1) {
		for _, match := range regexp.MustCompile(`(?m)^  ([a-z-]+)`).FindAllStringSubmatch(section, -1) {
			names = append(names, match[1])
		}
	}
	return names
}

func TestFirstHelpPageListsEveryCommandOnce(t *testing.T) {
	var want []string
	for _, c := range (&app{}).commands().Commands() {
		if !c.Hidden && c.Name() != flagsTopic {
			want = append(want, c.Name())
		}
	}
	_, page, _ := run("--help")
	if got := slices.Sorted(slices.Values(listedCommands(page))); !slices.Equal(got, want) {
		t.Errorf("the page lists %q, want %q", got, want)
	}
}

func TestEveryHelpPageHasASentenceAndExamplesThatParse(t *testing.T) {
	root := new(app).commands()
	for _, path := range commandPaths(root) {
		if c, _, _ := root.Find(strings.Fields(path)); c != root && c.Short == "" {
			t.Errorf("%q shows the help of its parent: pass it to withHelp", path)
		}
		code, page, _ := run(strings.Fields(path + " --help")...)
		if path == "help" {
			code, page, _ = run("help", "help")
		}
		examples := regexp.MustCompile(`(?m)^  \$ .*?phononctl ([^|>)\n]*)`).FindAllStringSubmatch(page, -1)
		if code != exitOK || len(examples) == 0 ||
			!regexp.MustCompile(`\n\n[A-Z][^#$]+\.\n\n[^$]*Examples:`).MatchString(page) {
			t.Errorf("%q lacks a sentence or an example: exit code %d\n%s", path, code, page)
		}
		if strings.Contains(page, "--cacert") != (path == flagsTopic) {
			t.Errorf("only one page should describe the connection flags:\n%s", page)
		}
		for _, example := range examples {
			args := mapSlice(regexp.MustCompile(`"[^"]*"|\S+`).FindAllString(example[1], -1), func(word string) string {
				return strings.Trim(word, `"'`)
			})
			a := new(app)
			err := a.parse(args)
			runs := pathOf(a.line.command)
			if related := strings.HasPrefix(runs, path) || path == flagsTopic; err != nil || !related {
				t.Errorf("help %s: %s: %v; it runs %q", path, example[0], err, runs)
			}
		}
	}
}
