package main

import (
	"context"
	"runtime"

	"github.com/spf13/cobra"

	"phonond/cmd/release"
)

// version is set by the linker. If it is empty, [release.Version] derives one from the build info.
var version string

var versionHelp = topic{
	summary:  "Show the version of phononctl",
	about:    `Show the version of phononctl. "phononctl members" shows those of the nodes.`,
	examples: []string{"Show the version and its commit", "phononctl version"},
}

func (a *app) version() *cobra.Command {
	c := &cobra.Command{
		Use:  "version",
		Args: argCount(0, 0),
		RunE: a.timed(func(context.Context, []string) error {
			v := struct {
				Version string `json:"version"`
				Commit  string `json:"commit"`
				Go      string `json:"go"`
			}{Version: release.Version(version), Commit: release.Hash(), Go: runtime.Version()}
			return a.out.view(v, nil, func() [][]string {
				return [][]string{{"version", v.Version}, {"commit", v.Commit}, {"go", v.Go}}
			})
		}),
	}
	return withHelp(c, versionHelp)
}
