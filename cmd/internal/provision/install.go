package provision

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"phonond/cluster/config"
	"phonond/cluster/shared/atomicfile"
	"phonond/cluster/shared/pki"
	"phonond/cmd/internal/cmdline"
)

const installHelp = `Install a node directory written by "phonond init" on this machine, as root.

It validates the files, copies them to /etc/phonond for the user phonond, and
enables and starts the systemd unit and the backup timer. A running node reloads
its certificates and secrets. An installed secret is replaced only by a later
version of it.`

const installExamples = `  # Install and start the node a
  $ sudo phonond install phonond-cluster/nodes/a`

// service is the name of the systemd unit, and of the user and group that run it.
const service = "phonond"

// installer copies a node's files into its configuration directory.
type installer struct {
	to       string
	group    int // gid that may read the files
	force    bool
	replace  []string // secrets to install even if they may be older
	existing config.DataCheck
}

// InstallCommand returns "phonond install".
func InstallCommand(existing config.DataCheck) *cobra.Command {
	in := installer{to: installDir, existing: existing}
	c := &cobra.Command{
		Use:     "install [flags] DIRECTORY",
		Short:   "Install a node's files on this machine, and start the node",
		Long:    installHelp,
		Example: installExamples,
	}
	flags := c.Flags()
	flags.BoolVar(&in.force, "force", false,
		"overwrite files from another node or CA, newer certificates, and an edited configuration")
	replaceFlag(flags, &in.replace)
	noStart := flags.Bool("no-start", false, "only copy the files; use this with a supervisor other than systemd")

	c.RunE = func(c *cobra.Command, args []string) error {
		stdout, stderr := c.OutOrStdout(), c.ErrOrStderr()
		if len(args) != 1 {
			return cmdline.UsageError{Err: errors.New("want exactly one node directory")}
		}
		if os.Geteuid() != 0 {
			return errors.New("only root can install a node: use sudo")
		}
		group, err := user.LookupGroup(service)
		if err != nil {
			return fmt.Errorf(`%w: install the package, or run "useradd --system --user-group %s"`, err, service)
		}
		in.group, err = strconv.Atoi(group.Gid)
		if err != nil {
			return err
		}

		if err := in.copy(args[0], stdout, stderr); err != nil || *noStart {
			return err
		}
		for _, verb := range []string{"enable", "reload-or-restart"} {
			if err := systemctl(verb, service); err != nil {
				return err
			}
		}
		fmt.Fprintln(stdout, `The node is running. "phononctl status" shows the cluster once all its initial nodes are up.`)
		return enableBackupTimer(in.to)
	}
	return c
}

func systemctl(args ...string) error {
	if out, err := exec.Command("systemctl", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("the files are installed, but systemctl %s failed: %w\n%s", strings.Join(args, " "), err, out)
	}
	return nil
}

// copy installs the files of a directory. It changes nothing if the node would not start with them.
func (in installer) copy(from string, stdout, stderr io.Writer) (err error) {
	text, err := os.ReadFile(filepath.Join(from, configFile))
	if err != nil {
		return fmt.Errorf("%s is not the directory of a node, such as phonond-cluster/nodes/NODE: %w", from, err)
	}
	if err := atomicfile.MkdirAll(in.to, 0o750); err != nil {
		return err
	}
	s, err := stage(in.to)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.close()) }()

	old, err := os.ReadFile(filepath.Join(in.to, configFile))
	changed := err == nil && !bytes.Equal(old, text)
	previous := in.installedConfig()
	if !in.force {
		if err := in.checkRenewal(from); err != nil {
			return fmt.Errorf("%w. Nothing was changed; --force installs %s anyway", err, from)
		}
		if err := in.checkEdits(from); err != nil {
			return err
		}
	}

	// Assemble the files in the staging directory as the node would find them, so that they can be checked before any
	// installed file changes.
	names, err := filesIn(from)
	names = slices.DeleteFunc(names, func(name string) bool { return strings.HasPrefix(name, ".") })
	for _, name := range names {
		err = errors.Join(err, copyFile(filepath.Join(s.dir, name), filepath.Join(from, name)))
	}
	if err != nil {
		return err
	}
	warnings, err := in.keepNewer(s.dir)
	if err != nil {
		return err
	}
	warn(stderr, warnings) // a kept file may be why the check fails

	warnings, err = checkNodeDir(s.dir, in.existing)
	if err != nil {
		return fmt.Errorf("nothing was changed, because the node would not start:\n%w", err)
	}

	err = errors.Join(filepath.WalkDir(s.dir, in.grantGroupRead), os.Chown(in.to, -1, in.group), os.Chmod(in.to, 0o750))
	if err != nil {
		return err
	}
	names = slices.DeleteFunc(names, func(name string) bool {
		// An unchanged file is installed again to correct its permissions, unless it is a link to another tool's file.
		_, err := os.Readlink(filepath.Join(in.to, name))
		was, _ := digestOf(filepath.Join(in.to, name))
		is, _ := digestOf(filepath.Join(s.dir, name))
		return name == historyFile || err == nil && was == is
	})
	// The history of the secrets is committed last. If it came first, a rerun after a crash would conclude that the new
	// secrets had been installed already, and would keep the old ones.
	if err := s.commit(append(in.withNewDirs(names), historyFile)...); err != nil {
		return err
	}

	warn(stderr, warnings)
	fmt.Fprintf(stdout, "Installed %s in %s.\n", from, in.to)
	if changed {
		fmt.Fprintln(stdout, describeChange(previous, in.installedConfig()))
	}
	return nil
}

// installedConfig returns the settings of the installed configuration file, or nil if it cannot be parsed.
func (in installer) installedConfig() *config.Config {
	c, _ := config.Load([]string{"--config", filepath.Join(in.to, configFile)}, nil) // invalid settings compare too
	return c
}

// describeChange says what a node that runs with the previous configuration needs in order to apply the next.
func describeChange(previous, next *config.Config) string {
	if previous == nil || next == nil {
		return "The configuration has changed. Restart a running node to apply it."
	}
	if keys := previous.AwaitingRestart(next); len(keys) > 0 {
		return "The configuration has changed. Restart a running node to apply " + strings.Join(keys, ", ") + "."
	}
	return "The configuration has changed. For a running node, a reload is enough."
}

// checkEdits returns an error if the files in the directory from would overwrite manual edits.
func (in installer) checkEdits(from string) error {
	for _, name := range generatedConfigs {
		path := filepath.Join(in.to, name)
		old, oldErr := os.ReadFile(path)
		next, err := os.ReadFile(filepath.Join(from, name))
		if err == nil && oldErr == nil && !bytes.Equal(old, next) && edited(old) {
			return fmt.Errorf(
				"%s has been edited by hand: pass the changes to \"phonond init --set\", and overwrite the file with --force",
				path)
		}
	}
	return nil
}

// withNewDirs replaces the files of each directory that is not installed yet by that directory. Other directories are
// updated file by file, because they may hold secrets that exist only on this machine.
func (in installer) withNewDirs(names []string) (list []string) {
	for _, name := range names {
		for filepath.Dir(name) != "." && !exists(filepath.Join(in.to, filepath.Dir(name))) {
			name = filepath.Dir(name)
		}
		list = append(list, name)
	}
	return slices.Compact(list)
}

// grantGroupRead makes a file or directory readable by its owner and in.group only.
func (in installer) grantGroupRead(path string, d fs.DirEntry, err error) error {
	if err != nil {
		return err
	}
	info, err := d.Info()
	if err != nil {
		return err
	}
	mode := os.FileMode(0o640)
	if info.Mode()&0o100 != 0 { // a directory or a program
		mode = 0o750
	}
	return errors.Join(os.Chown(path, -1, in.group), os.Chmod(path, mode))
}

// checkRenewal returns an error unless the node certificate in the directory from is a renewal of the installed
// one.
func (in installer) checkRenewal(from string) error {
	old, err := readCertificate(filepath.Join(in.to, "node.crt"))
	if old == nil {
		return err
	}
	next, err := readCertificate(filepath.Join(from, "node.crt"))
	if next == nil { // the configuration check reports a missing certificate
		return err
	}
	was, _ := pki.IdentityFromCert(old) // the zero identity differs from every valid one
	now, _ := pki.IdentityFromCert(next)
	switch {
	case was != now:
		return fmt.Errorf("this machine is %s, and the directory is for %s", was.URI(), now.URI())
	case foreign(from, "node", in.to):
		return errors.New("the new certificate is signed by another CA, so the other nodes would reject it")
	case next.NotBefore.Before(old.NotBefore):
		return errors.New("the installed certificate is newer than the one being installed")
	}
	return nil
}
