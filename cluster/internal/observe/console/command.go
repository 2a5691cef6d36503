package console

import (
	"strconv"
	"strings"

	"phonond/client/admin"
	"phonond/cluster/shared/cli"
)

// This file formats the arguments of the commands that pages suggest, so that they can be pasted into a shell.

// recordArguments returns the flags, followed by the arguments that name a record.
func recordArguments(r admin.RecordInfo, flags ...string) string {
	words := flags
	if r.DB != 0 {
		words = append(words, "--db", strconv.Itoa(r.DB))
	}
	if strings.HasPrefix(r.Resource, "-") {
		words = append(words, "--")
	}
	return strings.Join(append(words, cli.ShellQuoteForPage(r.Resource), strconv.FormatUint(r.Generation, 10)), " ")
}
