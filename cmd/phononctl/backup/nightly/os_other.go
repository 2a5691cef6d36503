//go:build !(linux || darwin || freebsd)

package nightly

import (
	"os"
	"os/exec"
)

func diskSpace(*os.File) (free, total uint64) { return 0, 0 }

func killGroupOnCancel(*exec.Cmd) {}
