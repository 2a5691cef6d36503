package main

import "context"

func runLocked(context.Context, *lockJob) error {
	return exitCode{code: exitInternal, text: "lock runs commands on Unix only"}
}
