//go:build unix

package deployguide

import (
	"context"
	"embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"phonond/scripts/harness/proctest"
)

//go:embed fakes
var fakes embed.FS

const (
	// operator is the machine on which the guide's commands run. It has the bridge that connects all machines.
	operator = "operator"
	domain   = ".example.com"
	subnet   = "192.0.2."
)

// boot runs in a new machine's namespaces, with the machine's directory as $1. Overlay mounts redirect all
// writes of the package and the node there.
const boot = `set -e
for d in etc usr var; do
	mkdir -p "$1/$d" "$1/work/$d"
	mount -t overlay overlay -o "lowerdir=/$d,upperdir=$1/$d,workdir=$1/work/$d" /$d
done
mount --bind "$1/root" /root
mount -t tmpfs tmpfs /run
ip link set lo up
touch "$1/up"
exec sleep infinity`

// machines are network and mount namespaces with a copy-on-write view of this system, isolated from its
// network.
type machines struct {
	dir       string
	processes map[string]*proctest.Process // each machine's init process, which keeps its namespaces alive
}

func newMachines(ctx context.Context, dir string, nodes []string) (m *machines, err error) {
	m = &machines{dir: dir, processes: map[string]*proctest.Process{}}
	if err := os.CopyFS(dir, fakes); err != nil {
		return m, err
	}
	scripts, _ := filepath.Glob(filepath.Join(dir, "fakes", "*")) // Glob fails only for an invalid pattern
	for _, path := range scripts {
		err = errors.Join(err, os.Chmod(path, 0o755))
	}
	if err != nil {
		return m, err
	}
	names := append([]string{operator}, nodes...)
	hosts := "127.0.0.1 localhost\n"
	for i, name := range names {
		hosts += fmt.Sprintf("%s%d %s%s\n", subnet, i+1, name, domain)
	}
	for i, name := range names {
		if err := m.boot(ctx, name, hosts); err != nil {
			return m, err
		}
		link := fmt.Sprintf("ip link add v%[1]d type veth peer name eth0 netns %[2]d && ip link set v%[1]d master br0 up && "+
			"ssh %[3]s%[4]s 'ip addr add %[5]s%[1]d/24 dev eth0 && ip link set eth0 up'", i+1, m.processes[name].Pid(), name, domain, subnet)
		if name == operator {
			link = "ip link add br0 type bridge && ip addr add " + subnet + "1/24 dev br0 && ip link set br0 up"
		}
		if _, err := m.run(ctx, link); err != nil {
			return m, err
		}
	}
	return m, nil
}

// path returns the host path of a file that a machine has written.
func (m *machines) path(name, file string) string { return filepath.Join(m.dir, name+domain, file) }

func (m *machines) boot(ctx context.Context, name, hosts string) error {
	err := errors.Join(os.MkdirAll(m.path(name, "root"), 0o700), os.MkdirAll(m.path(name, "etc"), 0o755),
		os.WriteFile(m.path(name, "etc/hosts"), []byte(hosts), 0o644))
	if err != nil {
		return err
	}
	args := []string{"--net", "--mount", "--propagation=private"}
	if name != operator { // the fake ssh needs to see the host's process IDs
		args = append(args, "--pid", "--kill-child", "--mount-proc") // all of the machine's processes die with its init
	}
	cmd := exec.Command("unshare", append(args, "sh", "-c", boot, "boot", m.path(name, ""))...)
	cmd.Stderr = os.Stderr
	p, err := proctest.StartProcess(cmd)
	if err != nil {
		return err
	}
	m.processes[name] = p
	if err := proctest.Within(ctx, stepTimeout, func() error { _, err := os.Stat(m.path(name, "up")); return err }); err != nil {
		return fmt.Errorf("machine %s did not start: %w", name, err)
	}
	return os.WriteFile(m.path(name, "pid"), []byte(strconv.Itoa(p.Pid())), 0o600)
}

// shell returns a shell command for the operator's home directory.
func (m *machines) shell(ctx context.Context, command string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "nsenter", "--target", strconv.Itoa(m.processes[operator].Pid()), "--net", "--mount", "sh", "-c", "cd && "+command)
	cmd.Env = []string{"HOME=/root", "MACHINES=" + m.dir, "PATH=" + filepath.Join(m.dir, "fakes") + ":/usr/sbin:/usr/bin:/sbin:/bin"}
	cmd.WaitDelay = stepTimeout
	return cmd
}

// run runs a shell command in the operator's home directory, and returns its output.
func (m *machines) run(ctx context.Context, command string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	out, err := m.shell(ctx, command).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", command, err, out)
	}
	return strings.TrimSpace(string(out)), err
}

// logs returns the logs of the nodes.
func (m *machines) logs() (all string) {
	for name := range m.processes {
		if log, err := os.ReadFile(m.path(name, "root/phonond.log")); err == nil {
			all += fmt.Sprintf("--- %s\n%s", name, log)
		}
	}
	return all
}

func (m *machines) close() (err error) {
	for _, p := range m.processes {
		err = errors.Join(err, p.Kill())
	}
	return err
}
