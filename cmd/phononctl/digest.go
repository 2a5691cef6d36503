package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"phonond/client/admin"
)

// errDiverged is returned when replicas have different digests at the same log index.
var errDiverged = errors.New("replicas differ")

var digestHelp = topic{
	summary:  "Compare the checksums of the replicas",
	about:    "Compare the checksums of the replicas. The exit code is 1 if two differ at the same log index.",
	examples: []string{"Compare the replicas of one group", "phononctl digest us-east-1"},
}

var digestTable = table{
	{name: "GROUP"},
	{name: "NODE"},
	{name: "INDEX"},
	{name: "DIGEST"},
}

func (a *app) digest() *cobra.Command {
	c := &cobra.Command{
		Use:  "digest [GROUP]",
		Args: argCount(0, 1),
		RunE: a.timed(func(ctx context.Context, args []string) error {
			group := ""
			if len(args) > 0 {
				group = args[0]
			}
			digests, err := a.client.Admin().Digest(ctx, group)
			if err != nil {
				return err
			}
			err = a.out.view(digests, digestTable, func() (rows [][]string) {
				for _, d := range digests {
					rows = append(rows, []string{d.Group, d.Node, strconv.FormatUint(d.Index, 10), d.Digest})
				}
				return rows
			})
			return errors.Join(err, compare(digests))
		}),
	}
	c.ValidArgsFunction = a.completer(groupNames)
	return withHelp(c, digestHelp)
}

// compare returns an error if replicas of a group differ at the same log index.
func compare(digests []admin.Digest) error {
	type point struct {
		group string
		index uint64
	}
	first := map[point]admin.Digest{}
	var found []error
	for _, d := range digests {
		at := point{group: d.Group, index: d.Index}
		f, seen := first[at]
		switch {
		case !seen:
			first[at] = d
		case f.Digest != d.Digest:
			found = append(found, fmt.Errorf(
				"%w: group %s at index %d: %s has %s, %s has %s; stop the node in the minority, and give it an empty disk and a new id",
				errDiverged, d.Group, d.Index, f.Node, f.Digest, d.Node, d.Digest))
		}
	}
	return errors.Join(found...)
}
