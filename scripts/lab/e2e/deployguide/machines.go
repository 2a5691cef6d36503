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
	"slices"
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

// bootOperator runs in the new namespaces of the operator's machine, with the machine's directory as $1. The machine
// is a copy-on-write view of this system, so it has the same tools.
const bootOperator = `set -e
for d in etc usr var; do
	mkdir -p "$1/$d" "$1/work/$d"
	mount -t overlay overlay -o "lowerdir=/$d,upperdir=$1/$d,workdir=$1/work/$d" /$d
done
mount --bind "$1/root" /root
mount --bind "$1/../hosts" /etc/hosts
mount --bind "$1/../programs" /usr/local/bin
mount -t tmpfs tmpfs /run
ip link set lo up
ip link add br0 address 02:00:00:00:00:01 type bridge
ip addr add ` + subnet + `1/24 dev br0
ip link set br0 up
touch "$1/up"
exec sleep infinity`

// bootNode boots systemd on a copy-on-write view of Debian. Its arguments are the machine's directory, its name,
// Debian's directory, and those of its cgroup. The host need not run systemd.
const bootNode = `set -e
dir=$1 name=$2 debian=$3
shift 3
for cgroup; do echo 0 >"$cgroup/cgroup.procs"; done
mkdir -p -m 755 "$dir/disk" "$dir/work" "$dir/system"
mount -t overlay overlay -o "lowerdir=$debian,upperdir=$dir/disk,workdir=$dir/work" "$dir/system"
mount -t tmpfs tmpfs /run
cp "$dir/../hosts" "$dir/system/etc/hosts"
echo "$name" >"$dir/system/etc/hostname"
exec systemd-nspawn --quiet --boot --directory="$dir/system" --machine="$name" --register=no --keep-unit \
	--private-network --link-journal=no --resolv-conf=off --console=read-only \
	--bind="$dir/root:/root" --bind-ro="$dir/../programs:/usr/local/bin"`

// machines are the operator's machine and a container for each node, on a network of their own. Each is reachable
// from the others as NAME.example.com. The methods that change them must not be called concurrently.
type machines struct {
	dir       string
	debian    string                       // the lower layer of the nodes' disks
	names     []string                     // in the order of their addresses, the operator's first
	processes map[string]*proctest.Process // for each running machine, the process with which it dies
	cgroups   map[string]cgroup            // by running node
	servers   []*proctest.Process          // started by serve
	links     int                          // the number of network links created, for unique names
}

// newMachines boots the machines. The caller must close them, also after an error.
func newMachines(ctx context.Context, dir string, nodes []string) (m *machines, err error) {
	m = &machines{
		dir:       dir,
		names:     append([]string{operator}, nodes...),
		processes: map[string]*proctest.Process{},
		cgroups:   map[string]cgroup{},
	}
	m.debian, err = debianRoot(ctx)
	if err != nil {
		return m, err
	}
	hosts := "127.0.0.1 localhost\n"
	for i, name := range m.names {
		hosts += fmt.Sprintf("%s%d %s%s\n", subnet, i+1, name, domain)
	}
	err = errors.Join(os.CopyFS(dir, fakes), os.Chmod(dir+"/fakes/ssh", 0o755), os.Chmod(dir+"/fakes/scp", 0o755),
		os.Mkdir(dir+"/programs", 0o755), os.WriteFile(dir+"/hosts", []byte(hosts), 0o644))
	if err != nil {
		return m, err
	}
	up := func() error {
		_, err := os.Stat(m.path(operator, "up"))
		return err
	}
	// This machine has no PID namespace, because the fake ssh needs to see the host's process IDs.
	if err := m.boot(ctx, operator, up, "sh", "-c", bootOperator, "boot", m.path(operator, "")); err != nil {
		return m, err
	}
	for _, node := range nodes {
		if err := m.powerOn(ctx, node); err != nil {
			return m, err
		}
	}
	return m, nil
}

// path returns the host path of a file in a machine's directory. Its subdirectory root is the machine's /root.
func (m *machines) path(name, file string) string { return filepath.Join(m.dir, name+domain, file) }

// boot runs unshare with args in new network and mount namespaces, and waits until up succeeds.
func (m *machines) boot(ctx context.Context, name string, up func() error, args ...string) error {
	if err := os.MkdirAll(m.path(name, "root"), 0o700); err != nil {
		return err
	}
	cmd := exec.Command("unshare", append([]string{"--net", "--mount", "--propagation=private"}, args...)...)
	cmd.Stderr = os.Stderr
	p, err := proctest.StartProcess(cmd)
	if err != nil {
		return err
	}
	m.processes[name] = p
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		<-p.Done()
		cancel()
	}()
	if err := proctest.Within(ctx, stepTimeout, up); err != nil {
		return fmt.Errorf("machine %s did not start: %w", name, err)
	}
	return nil
}

// powerOn boots a node's machine from its disk, and connects it to the network.
func (m *machines) powerOn(ctx context.Context, node string) (err error) {
	m.cgroups[node], err = newCgroup(filepath.Base(m.dir) + "-" + node)
	if err != nil {
		return err
	}
	var pid string
	up := func() (err error) {
		pid, err = m.cgroups[node].systemd()
		return err
	}
	// The outer PID namespace makes all of the machine's processes die with unshare.
	args := []string{"--pid", "--kill-child", "--mount-proc", "sh", "-c", bootNode, "boot", m.path(node, ""), node, m.debian}
	if err := m.boot(ctx, node, up, append(args, m.cgroups[node]...)...); err != nil {
		return err
	}
	if err := os.WriteFile(m.path(node, "pid"), []byte(pid), 0o600); err != nil {
		return err
	}
	// The MAC address is fixed, so that the other machines' ARP caches stay valid across a boot.
	m.links++
	link := fmt.Sprintf("ip link add v%[1]d type veth peer name eth0 address 02:00:00:00:00:%02[4]x netns %[2]s && ip link set v%[1]d master br0 up && "+
		"nsenter --target %[2]s --net sh -c 'ip addr add %[3]s%[4]d/24 dev eth0 && ip link set eth0 up'", m.links, pid,
		subnet, slices.Index(m.names, node)+1)
	if _, err := m.run(ctx, link); err != nil {
		return err
	}
	return proctest.Within(ctx, stepTimeout, func() error {
		_, err := m.run(ctx, on(node, "systemctl is-active multi-user.target"))
		return err
	})
}

// powerOff kills all processes of a machine, and keeps its disk. It does nothing if the machine is off.
func (m *machines) powerOff(name string) error {
	err := os.RemoveAll(m.path(name, "pid"))
	if p := m.processes[name]; p != nil {
		err = errors.Join(err, p.Kill())
	}
	err = errors.Join(err, m.cgroups[name].remove())
	delete(m.processes, name)
	delete(m.cgroups, name)
	return err
}

// replace destroys a node's machine and disk, and boots a blank one with the same name and address.
func (m *machines) replace(ctx context.Context, node string) error {
	if err := errors.Join(m.powerOff(node), os.RemoveAll(m.path(node, ""))); err != nil {
		return err
	}
	return m.powerOn(ctx, node)
}

// addProgram copies one of the host's programs to /usr/local/bin of all machines, later replacements included.
func (m *machines) addProgram(path string) error {
	program, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(m.dir, "programs", filepath.Base(path)), program, 0o755)
}

// serve starts a simple command on the operator's machine, and lets it run until the machines are closed.
func (m *machines) serve(ctx context.Context, command string) (*proctest.Process, error) {
	p, err := proctest.StartProcess(m.shell(ctx, "exec env "+command))
	if err == nil {
		m.servers = append(m.servers, p)
	}
	return p, err
}

// shell returns a shell command for the operator's home directory.
func (m *machines) shell(ctx context.Context, command string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "nsenter", "--target", strconv.Itoa(m.processes[operator].Pid()),
		"--net", "--mount", "sh", "-c", "cd && "+command)
	cmd.Env = []string{
		"HOME=/root", "MACHINES=" + m.dir,
		"PATH=" + filepath.Join(m.dir, "fakes") + ":/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
	}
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

// on wraps a command, which must not contain single quotes, so that it runs on a node.
func on(node, command string) string { return "ssh root@" + node + domain + " '" + command + "'" }

// logs returns the end of the journal of phonond's units on each machine.
func (m *machines) logs() (all string) {
	for _, node := range m.names[1:] {
		log, _ := m.run(context.Background(), on(node, `journalctl -o cat -n 40 -u "phonond*"`)) // the output explains a failure
		all += fmt.Sprintf("--- %s\n%s\n", node, log)
	}
	return all
}

func (m *machines) close() (err error) {
	for _, p := range m.servers {
		err = errors.Join(err, p.Kill())
	}
	for _, name := range m.names {
		err = errors.Join(err, m.powerOff(name))
	}
	return err
}
