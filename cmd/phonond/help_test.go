package main

import (
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestEveryHelpPageHasASentenceAndExamplesThatParse(t *testing.T) {
	t.Chdir(t.TempDir())
	lines := []string{"", "--help", "-h", "config check --help"}
	for _, c := range rootCommand(nil).Commands() {
		lines = append(lines, c.Name()+" --help", "help "+c.Name())
	}
	for _, line := range lines {
		var page, stderr strings.Builder
		code := run(t.Context(), strings.Fields(line), nil, &page, &stderr)
		examples := regexp.MustCompile(`(?m)^  \$ (?:sudo )?phonond (.*)`).FindAllStringSubmatch(page.String(), -1)
		if code != 0 || stderr.Len() > 0 || len(examples) == 0 ||
			!regexp.MustCompile(`^Usage: phonond .*\n\n[A-Z][^#$]+\.\n\n`).MatchString(page.String()) {
			t.Errorf("phonond %s lacks a sentence or an example: exit code %d\n%s%s", line, code, &page, &stderr)
		}
		for _, example := range examples {
			args := regexp.MustCompile(`'[^']*'|\S+`).FindAllString(example[1], -1)
			for i := range args {
				args[i] = strings.Trim(args[i], "'")
			}
			if !slices.Contains([]string{"init", "cert", "version"}, args[0]) {
				args = append(args, "--help") // these would change the machine: stop once the flags are parsed
			}
			if code := run(t.Context(), args, nil, io.Discard, &stderr); code != 0 {
				t.Errorf("%s: exit code %d\n%s", example[0], code, &stderr)
			}
		}
	}
}
