//go:build unix

package supervisor

import (
	"cmp"
	"errors"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
)

// defaultPath is searched if PATH is unset.
const defaultPath = "/bin:/usr/bin"

// startProgram starts a command by the rules of execvp(3), as flock and env do. Package exec has others: it rejects
// relative entries of PATH, and scripts without #!. prepare sets up each attempt, except for its program.
func startProgram(args []string, prepare func(*exec.Cmd)) (pid int, err error) {
	start := func(path string, args []string) error {
		cmd := &exec.Cmd{Path: path, Args: args}
		prepare(cmd)
		if err := cmd.Start(); err != nil {
			return err
		}
		pid = cmd.Process.Pid
		return nil
	}

	var denied error
	for _, path := range searchPath(args[0]) {
		err := start(path, args)
		if errors.Is(err, syscall.ENOEXEC) && start("/bin/sh", slices.Concat([]string{"/bin/sh", path}, args[1:])) == nil {
			err = nil
		}
		switch {
		case err == nil:
			return pid, nil
		case errors.Is(err, syscall.EACCES): // a later directory may have a program of this name
			denied = cmp.Or(denied, err)
		case !errors.Is(err, syscall.ENOENT) && !errors.Is(err, syscall.ENOTDIR):
			return 0, Exit{Code: ExitNoExec, Text: err.Error()}
		case path == args[0]:
			return 0, Exit{Code: ExitNotFound, Text: err.Error()}
		}
	}
	if denied != nil {
		return 0, Exit{Code: ExitNoExec, Text: denied.Error()}
	}
	return 0, Exit{Code: ExitNotFound, Text: (&exec.Error{Name: args[0], Err: exec.ErrNotFound}).Error()}
}

// searchPath returns the files that a command's name may stand for, in order.
func searchPath(name string) (paths []string) {
	if strings.Contains(name, "/") {
		return []string{name}
	}
	dirs, set := os.LookupEnv("PATH")
	if !set {
		dirs = defaultPath
	}
	for dir := range strings.SplitSeq(dirs, ":") {
		path := cmp.Or(dir, ".") + "/" + name
		if info, err := os.Stat(path); err == nil && !info.IsDir() {
			paths = append(paths, path)
		}
	}
	return paths
}
