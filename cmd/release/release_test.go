package release

import (
	"os"
	"os/exec"
	"regexp"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"testing"

	"phonond/scripts/harness/testtool"
)

func TestChartAndManualNameTheLastRelease(t *testing.T) {
	for file, want := range map[string]string{
		"scripts/package/chart/Chart.yaml": "\nversion: " + Last + "\nappVersion: " + Last + "\n",
		"docs/operate/kubernetes.md":       "/phonond:" + Last + "\n",
	} {
		if text, err := os.ReadFile("../../" + file); err != nil || !strings.Contains(string(text), want) {
			t.Errorf("%s lacks %q (error: %v)", file, want, err)
		}
	}
}

// The newest release in the changelog must be [Last].
func TestChangelogListsReleasesNewestFirst(t *testing.T) {
	text, err := os.ReadFile("../../CHANGELOG.md")
	if err != nil {
		t.Fatal(err)
	}
	var releases [][]int
	for i, heading := range regexp.MustCompile(`(?m)^## (.*)$`).FindAllStringSubmatch(string(text), -1) {
		if i == 0 && heading[1] == "Unreleased" {
			continue
		}
		m := regexp.MustCompile(`^((\d+)\.(\d+)\.(\d+))$`).FindStringSubmatch(heading[1])
		if m == nil {
			t.Fatalf("the heading %q does not name a release, such as 1.2.3", heading[0])
		}
		if len(releases) == 0 && m[1] != Last {
			t.Errorf("the last release is %s in the changelog, and %s in release.go", m[1], Last)
		}
		var number []int
		for _, part := range m[2:5] {
			n, _ := strconv.Atoi(part)
			number = append(number, n)
		}
		releases = append(releases, number)
	}
	if len(releases) < 2 || !slices.IsSortedFunc(releases, func(a, b []int) int { return slices.Compare(b, a) }) {
		t.Errorf("the changelog has the releases %v, which is not newest first", releases)
	}
}

func TestVersionIsDerivedFromBuildInfo(t *testing.T) {
	if v := Version("1.0.0-rc1"); v != "1.0.0-rc1" {
		t.Errorf("Version(\"1.0.0-rc1\") = %s, want the linker's version", v)
	}
	next := Commit{}.After(Last)
	commit := func(modified string) []debug.BuildSetting {
		return []debug.BuildSetting{{Key: "vcs.revision", Value: "1ff3b9806988d6ca9651c58358bfcff53c6456e0"},
			{Key: "vcs.time", Value: "2026-12-22T12:24:26Z"}, {Key: "vcs.modified", Value: modified}}
	}
	own := func(version string) debug.Module { return debug.Module{Path: "phonond", Version: version} }
	for _, tt := range []struct {
		name    string
		main    debug.Module
		deps    []*debug.Module
		vcs     []debug.BuildSetting
		archive string
		want    string
	}{
		{name: "go run", main: own("(devel)"), archive: archive, want: next},
		{
			name:    "go build",
			main:    own("v0.0.0-20261222122426-1ff3b9806988"),
			vcs:     commit("false"),
			archive: archive,
			want:    next + ".20261222+1ff3b98",
		},
		{
			name:    "go build, uncommitted changes",
			main:    own("v0.0.0-20261222122426-1ff3b9806988+dirty"),
			vcs:     commit("true"),
			archive: archive,
			want:    next + ".20261222+1ff3b98.dirty",
		},
		{
			name:    "go build, no version",
			main:    own("(devel)"),
			vcs:     commit("false"),
			archive: archive,
			want:    next + ".20261222+1ff3b98",
		},
		{name: "go build, tag", main: own("v0.9.0"), vcs: commit("false"), archive: archive, want: "0.9.0"},
		{
			name:    "go build, tag, uncommitted changes",
			main:    own("v0.9.0+dirty"),
			vcs:     commit("true"),
			archive: archive,
			want:    next + ".20261222+1ff3b98.dirty",
		},
		{
			name:    "go install",
			main:    own("v0.0.0-20261222122426-1ff3b9806988"),
			archive: archive,
			want:    next + ".20261222+1ff3b98",
		},
		{
			name:    "go install, after a tag",
			main:    own("v0.9.1-0.20261222122426-1ff3b9806988"),
			archive: archive,
			want:    next + ".20261222+1ff3b98",
		},
		{name: "go install, tag", main: own("v1.0.0-rc1"), archive: archive, want: "1.0.0-rc1"},
		{
			name:    "go tool",
			main:    debug.Module{Path: "example.com/other", Version: "v5.0.0"},
			deps:    []*debug.Module{{Path: "phonond", Version: "v0.9.0"}},
			vcs:     commit("false"),
			archive: archive,
			want:    "0.9.0",
		},
		{
			name:    "go tool, replaced",
			main:    debug.Module{Path: "example.com/other", Version: "v5.0.0"},
			deps:    []*debug.Module{{Path: "phonond", Version: "v0.9.0", Replace: &debug.Module{Path: "../phonond"}}},
			vcs:     commit("false"),
			archive: archive,
			want:    next,
		},
		{
			name:    "source archive",
			main:    own("(devel)"),
			archive: "1ff3b9806988d6ca9651c58358bfcff53c6456e0 1797942266\n",
			want:    next + ".20261222+1ff3b98",
		},
		{
			name:    "source archive of the release",
			main:    own("(devel)"),
			archive: "1ff3b9806988d6ca9651c58358bfcff53c6456e0 1797942266 v" + Last,
			want:    Last,
		},
		{
			name:    "source archive after the release",
			main:    own("(devel)"),
			archive: "1ff3b9806988d6ca9651c58358bfcff53c6456e0 1797942266 v" + Last + "-5-g1ff3b98",
			want:    next + ".20261222+1ff3b98",
		},
	} {
		info := &debug.BuildInfo{Path: "phonond/cmd/phononctl", Main: tt.main, Deps: tt.deps, Settings: tt.vcs}
		if v := describe(info, tt.archive); v != tt.want {
			t.Errorf("%s: version = %s, want %s", tt.name, v, tt.want)
		}
		c, _ := find(info, tt.archive)
		if _, hash, _ := strings.Cut(tt.want, "+"); !strings.HasPrefix(c.Hash, strings.TrimSuffix(hash, ".dirty")) {
			t.Errorf("%s: the hash is %q", tt.name, c.Hash)
		}
	}
}

// "git archive" substitutes the commit into archive.txt.
func TestGitArchiveEmbedsVersion(t *testing.T) {
	if strings.Fields(archive)[0] != "$Format:%H" {
		t.Skip("this is a source archive: archive.txt has no placeholder to expand")
	}
	testtool.Need(t, "git", "tar")
	dir := t.TempDir()
	out, err := exec.Command("sh", "-ec", `
		unset $(git rev-parse --local-env-vars) # a hook sets them to the repository of the project
		export GIT_CONFIG_GLOBAL=/dev/null GIT_CONFIG_SYSTEM=/dev/null
		mkdir -p "$1/cmd/release"
		cp archive.txt "$1/cmd/release"
		cp ../../.gitattributes "$1"
		cd "$1"
		git init -q
		git add .
		export GIT_COMMITTER_DATE=2026-12-22T23:30:00-01:00
		git -c user.name=somebody -c user.email=somebody@localhost commit -q -m first
		git tag "v$2"
		git archive HEAD cmd/release/archive.txt | tar -xO
		git tag -d "v$2" >/dev/null
		git archive HEAD cmd/release/archive.txt | tar -xO
		git rev-parse HEAD`, "sh", dir, Last).CombinedOutput()
	lines := strings.Split(string(out), "\n")
	if err != nil || len(lines) != 4 {
		t.Fatalf("%v\n%s", err, out)
	}
	for i, want := range []string{Last, Commit{}.After(Last) + ".20261223+" + lines[2][:7]} {
		if v := describe(&debug.BuildInfo{}, lines[i]); v != want {
			t.Errorf("the version of an archive with %q is %s, not %s", lines[i], v, want)
		}
	}
}
