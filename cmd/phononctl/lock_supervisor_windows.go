package main

import "context"

func runLocked(context.Context, *lockJob) error {
	return exitCode{exitInternal, "lock runs commands on Unix only"}
}
