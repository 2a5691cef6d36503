package container

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"phonond/scripts/harness/proctest"
)

// defaultPath is what Docker and containerd use for an image that sets no PATH.
const defaultPath = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// Mount makes a file or directory of this machine visible in a container.
type Mount struct {
	Source, Target string
	ReadOnly       bool
}

// Container runs commands as the image's user. They see only their mounts and the image's files, which are
// read-only.
type Container struct {
	Image  *Image
	Enter  []string // command prefix that enters the container's network namespace
	Env    []string // overrides the image's variables
	Mounts []Mount
}

// Start starts the image's entry point with args, or else with the image's default arguments, and appends its
// output to logFile.
func (c Container) Start(args []string, logFile string) (*proctest.Process, error) {
	log, err := os.OpenFile(logFile, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer log.Close() // the child process has its own copy of the descriptor
	if len(args) == 0 {
		args = c.Image.Config.Cmd
	}
	cmd := c.Command(context.Background(), slices.Concat(c.Image.Config.Entrypoint, args)...)
	cmd.Stdout = log
	cmd.Stderr = log
	return proctest.StartProcess(cmd)
}

// Command returns a command that runs in the container. Its program is looked up in the container's PATH, and the
// exit code is 127 if it is not there.
func (c Container) Command(ctx context.Context, args ...string) *exec.Cmd {
	root := c.Image.Root
	script := fmt.Sprintf("umask 022; mount --bind %[1]q %[1]q\n", root)
	for _, m := range slices.Concat([]Mount{{"/proc", "/proc", false}, {os.DevNull, os.DevNull, false}}, c.Image.libraries, c.Mounts) {
		target := filepath.Join(root, m.Target)
		options := "rbind"
		if m.ReadOnly {
			options += ",ro"
		}
		script += fmt.Sprintf("if [ -d %[1]q ]; then mkdir -p %[2]q; else mkdir -p %[3]q; : >>%[2]q; fi; mount -o %[4]s %[1]q %[2]q\n",
			m.Source, target, filepath.Dir(target), options)
	}
	// A change of user clears the signal that kills the process with its parent. setpriv restores it, but must
	// run before chroot, since the image does not contain it.
	user, group, _ := strings.Cut(c.Image.Config.User, ":")
	script += fmt.Sprintf(`mount -o remount,bind,ro %[1]q; cd %[1]q
		exec setpriv --reuid=%s --regid=%s --clear-groups --inh-caps=+sys_chroot --ambient-caps=+sys_chroot --pdeathsig=keep "$@"`,
		root, user, group)
	line := slices.Concat(c.Enter, []string{"unshare", "--mount", "sh", "-ec", `eval "$SETUP"`, "sh", "env", "-i", defaultPath},
		c.Image.Config.Env, c.Env, []string{"/usr/sbin/chroot", "."}, args)
	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	cmd.Env = append(os.Environ(), "SETUP="+script) // errors quote the arguments, which it would bury
	return cmd
}

// Documented returns the commands that follow a regular expression in a file, up to the end of the line or of the
// code span. It fails if there are none.
func Documented(file, prefix string) (commands [][]string, err error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	for _, match := range regexp.MustCompile(prefix+"([^`\n]+)").FindAllStringSubmatch(string(text), -1) {
		commands = append(commands, strings.Fields(match[1]))
	}
	if commands == nil {
		return nil, fmt.Errorf("%s has no command after %q", file, prefix)
	}
	return commands, nil
}
