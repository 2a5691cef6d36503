// Package release derives the version of phonond and phononctl from their build information. It never runs git.
package release

import (
	_ "embed"
	"fmt"
	"path"
	"regexp"
	"runtime/debug"
	"strconv"
	"strings"
	"time"
)

// Last is the latest release. The commit that raises it is that release; docs/develop/contributing.md describes the
// procedure.
const Last = "0.7.0"

// archive holds the commit's hash, time and tag in a source archive, where "git archive" substitutes them.
//
//go:embed archive.txt
var archive string

// Commit is the commit that a binary was built from. Zero fields are unknown.
type Commit struct {
	Hash    string
	Time    time.Time
	Count   int  // number of commits up to and including this one
	Changed bool // the working tree was dirty
}

// After returns the version of a commit that follows release last: a pre-release of the next patch, with the
// UTC date, commit count and hash. After 0.2.0, for example, it is 0.2.1-dev.20261222.935+1ff3b98.
func (c Commit) After(last string) string {
	var major, minor, patch int
	fmt.Sscanf(last, "%d.%d.%d", &major, &minor, &patch)
	v := fmt.Sprintf("%d.%d.%d-dev", major, minor, patch+1)
	if !c.Time.IsZero() {
		v += c.Time.UTC().Format(".20060102")
	}
	if c.Count > 0 {
		v += "." + strconv.Itoa(c.Count)
	}
	if c.Hash != "" {
		v += "+" + c.Hash[:min(7, len(c.Hash))]
		if c.Changed {
			v += ".dirty"
		}
	}
	return v
}

// Version returns linked, the version set by the linker, or if that is empty a version derived from the build
// info or source archive.
func Version(linked string) string {
	if linked != "" {
		return linked
	}
	return describe(buildInfo(), archive)
}

// Hash returns the possibly abbreviated hash of the commit that this binary was built from, or "" if unknown.
func Hash() string {
	c, _ := find(buildInfo(), archive)
	return c.Hash
}

func buildInfo() *debug.BuildInfo {
	if info, ok := debug.ReadBuildInfo(); ok {
		return info
	}
	return new(debug.BuildInfo)
}

// pseudo matches the end of a Go pseudo-version, and captures the commit's time and hash.
var pseudo = regexp.MustCompile(`[-.](\d{14})-([0-9a-f]{12})$`)

func describe(info *debug.BuildInfo, archive string) string {
	c, number := find(info, archive)
	if number != "" {
		return number
	}
	return c.After(Last)
}

// find returns the commit of a binary, and its version number if it is a release.
func find(info *debug.BuildInfo, archive string) (c Commit, number string) {
	module := &info.Main
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			c.Hash = s.Value
		case "vcs.time":
			c.Time, _ = time.Parse(time.RFC3339, s.Value)
		case "vcs.modified":
			c.Changed = s.Value == "true"
		}
	}

	// If another module depends on phonond as a tool, the VCS settings describe that module's commit.
	for _, d := range info.Deps {
		if d.Path == path.Dir(path.Dir(info.Path)) {
			module = d
			c = Commit{}
			if d.Replace != nil {
				module = d.Replace
			}
		}
	}

	// The module's version is either a pseudo-version, which identifies a commit, or the tag of a release.
	if m := pseudo.FindStringSubmatch(module.Version); m != nil && c.Hash == "" {
		c.Hash = m[2]
		c.Time, _ = time.Parse("20060102150405", m[1])
	} else if tag, ok := strings.CutPrefix(module.Version, "v"); ok && m == nil && !c.Changed {
		return c, tag
	}

	// A build from a source archive has no VCS settings, but archive.txt then reads "hash unix-time [tag]". In a
	// checkout, that file still holds the placeholder.
	if words := strings.Fields(archive); c.Hash == "" && len(words) > 1 && words[0] != "$Format:%H" {
		seconds, _ := strconv.ParseInt(words[1], 10, 64)
		c.Hash = words[0]
		c.Time = time.Unix(seconds, 0)
		if len(words) > 2 && words[2] == "v"+Last {
			return c, Last
		}
	}
	return c, ""
}
