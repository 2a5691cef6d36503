package supervisor

import "context"

// Run fails, because Windows has neither signals nor process groups.
func (*Job) Run(context.Context) error {
	return Exit{Code: ExitInternal, Text: "lock runs commands on Unix only"}
}
