package wire

import "strconv"

// Uint formats a fencing token or a generation.
func Uint(n uint64) string { return strconv.FormatUint(n, 10) }

// WithOptional appends the last value and the keywords before it to args, unless that value is empty.
func WithOptional(args []any, option ...any) []any {
	if option[len(option)-1] == "" {
		return args
	}
	return append(args, option...)
}
