package provision

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/pflag"
)

// splitList splits a,b or "a, b".
func splitList(s string) []string {
	return strings.FieldsFunc(s, func(r rune) bool { return r == ',' || r == ' ' })
}

func replaceFlag(flags *pflag.FlagSet, names *[]string) {
	usage := "`NAMES` of secret files to overwrite even with a version that may be older, such as password,gossip.keys"
	flags.Func("replace", usage, func(s string) error {
		*names = append(*names, splitList(s)...)
		return nil
	})
}

func warn(stderr io.Writer, warnings []string) {
	for _, w := range warnings {
		fmt.Fprintln(stderr, "warning:", w)
	}
}
