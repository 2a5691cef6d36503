//go:build !linux

package admin

import "time"

func readUsage() processUsage { return processUsage{} }
