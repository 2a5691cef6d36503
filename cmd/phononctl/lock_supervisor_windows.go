package main

import "context"

func runLocked(context.Context, *lockJob) error {
	return exitCode{exitOwn, "lock runs commands on Unix only"}
}
