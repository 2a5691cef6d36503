//go:build unix

package deployguide

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
)

// checkUnit tests the packaged units on the node that was added last, and then removes that node.
func (t *deployment) checkUnit(ctx context.Context) error {
	node := t.nodes[len(t.nodes)-1]
	for _, check := range []func(context.Context, string) error{
		t.checkExposure, t.checkSandbox, t.checkBackup, t.checkDropIn, t.checkRestarts, t.checkInvalidConfig,
		t.checkReplacement, t.checkLeave,
	} {
		if err := check(ctx, node); err != nil {
			return err
		}
	}
	return nil
}

// do runs commands on a node until one fails.
func (t *deployment) do(ctx context.Context, node string, commands ...string) error {
	_, err := t.run(ctx, on(node, strings.Join(commands, " && ")))
	return err
}

// logged waits until a node's journal contains text.
func (t *deployment) logged(ctx context.Context, node, text string) error {
	return t.eventually(ctx, on(node, "journalctl -o cat -u phonond"), func(out string) bool {
		return strings.Contains(out, text)
	})
}

// metric returns a command that prints a node's samples of a metric.
func metric(node, name string) string {
	return "curl -sSf --cacert " + clientDir + "/clients-ca.crt -u default:$(cat " + clientDir + "/password) " +
		"https://" + node + domain + ":8379/metrics | grep ^" + name
}

func (t *deployment) checkExposure(ctx context.Context, node string) error {
	for _, unit := range []string{"phonond", "phonond-backup"} {
		out, err := t.run(ctx, on(node, "systemd-analyze security --threshold=30 "+unit)) // in tenths
		_, rating, _ := strings.Cut(out, "Overall ")
		if err := passed(rating, err); err != nil {
			return err
		}
	}
	return nil
}

// checkSandbox checks that the sandbox is in force, because systemd skips the parts that a container cannot have,
// and that it hides nothing that the node reports.
func (t *deployment) checkSandbox(ctx context.Context, node string) error {
	pid := "$(" + property("MainPID") + ")"
	err := errors.Join(
		t.expect(ctx, on(node, "cat /proc/"+pid+"/status"), true, "NoNewPrivs:\t1\nSeccomp:\t2"),
		t.expect(ctx, on(node, "nsenter --mount --target "+pid+" touch /etc/phonond/file"), false, "Read-only file system"),
		t.expect(ctx, redisCLI(node, true, true, "ACL SETUSER audited"), true, "OK"),
		t.logged(ctx, node, `command="ACL SETUSER audited"`),
		t.do(ctx, node, "systemctl reload phonond"))
	for _, name := range []string{"start_time_seconds", "resident_memory_bytes", "open_fds", "network_receive_bytes_total"} {
		err = errors.Join(err, t.expect(ctx, metric(node, "process_"+name)+" | grep ' [1-9]'", true, ""))
	}
	if err == nil {
		err = t.logged(ctx, node, "reloaded certificates")
	}
	return passed("in its sandbox, a node reloads, writes the audit log and reports process metrics", err)
}

func (t *deployment) checkBackup(ctx context.Context, node string) error {
	return passed("the backup unit works in its sandbox", t.do(ctx, node, "systemctl start phonond-backup",
		"ls /var/lib/phonond-backup/*.backup"))
}

// unusualSettings need the guide's drop-in. A node lists the network interfaces only as a last resort, so hostname
// does that in its sandbox.
const unusualSettings = `Environment=PHONOND_DATA_DIR=/srv/phonond PHONOND_SENTINEL_LISTEN=0.0.0.0:379
ExecStartPre=/bin/hostname --all-ip-addresses
`

func (t *deployment) checkDropIn(ctx context.Context, node string) error {
	// A file stands in for MemoryMax, because the memory controller is not delegated to the machines.
	limit := "BindReadOnlyPaths=/srv/cgroup:/sys/fs/cgroup/system.slice/phonond.service\n"
	if hybrid := len(t.cgroups[node]) > 1; hybrid {
		limit = "BindReadOnlyPaths=/srv/cgroup/memory.max:/sys/fs/cgroup/memory/memory.limit_in_bytes\n"
	}
	if err := os.WriteFile(t.path(node, "root/override.conf"), []byte(t.manual.dropIn+unusualSettings+limit), 0o644); err != nil {
		return err
	}
	err := t.do(ctx, node, "systemctl stop phonond", "mv /var/lib/phonond /srv", "mkdir /srv/cgroup",
		"echo 4000000000 >/srv/cgroup/memory.max",
		"install -D -m 644 -t /etc/systemd/system/phonond.service.d override.conf", "systemctl daemon-reload",
		"systemctl start phonond")
	if err != nil {
		return err
	}
	return passed("a node finds its memory limit, and with the guide's drop-in uses another data_dir and a low port", errors.Join(
		t.start(ctx, nil),
		t.expect(ctx, redisCLI(node, true, true, "-p 379 PING"), true, "PONG"),
		t.expect(ctx, metric(node, "go_gc_gomemlimit_bytes"), true, " 3e+09")))
}

func (t *deployment) checkRestarts(ctx context.Context, node string) error {
	return passed("a node comes back after a hang, after a secret was missing, and after a power cut", errors.Join(
		t.do(ctx, node, "systemctl kill --signal=STOP phonond"),
		t.logged(ctx, node, "Failed with result 'watchdog'"),
		t.start(ctx, nil),
		t.do(ctx, node, "mv /etc/phonond/password .", "! systemctl restart phonond", "mv password /etc/phonond"),
		t.start(ctx, nil),
		t.powerOff(node), t.powerOn(ctx, node),
		t.start(ctx, nil)))
}

// staysDown waits until a node exits, and returns an error if systemd is going to restart it.
func (t *deployment) staysDown(ctx context.Context, node string) error {
	var state string
	err := t.eventually(ctx, on(node, property("SubState")), func(out string) bool {
		state = out
		return state == "failed" || state == "auto-restart"
	})
	if err == nil && state != "failed" {
		err = fmt.Errorf("systemd restarts node %s, which cannot help", node)
	}
	return err
}

func (t *deployment) checkInvalidConfig(ctx context.Context, node string) error {
	return passed("a node with an invalid configuration stays down until it is installed again", errors.Join(
		t.do(ctx, node, "echo no_such_setting: 1 >>/etc/phonond/phonond.yaml", "! systemctl restart phonond"),
		t.staysDown(ctx, node),
		t.do(ctx, node, "phonond install --force "+node),
		t.start(ctx, nil)))
}

func (t *deployment) checkReplacement(ctx context.Context, node string) error {
	if err := t.replace(ctx, node); err != nil {
		return err
	}
	return passed("a blank machine takes the place of a node", errors.Join(
		t.do(ctx, node, "test ! -e /etc/phonond"), t.start(ctx, []string{node}), t.readsGreeting(ctx)))
}

func (t *deployment) checkLeave(ctx context.Context, node string) error {
	t.nodes = t.nodes[:len(t.nodes)-1]
	return passed("a node that has left stays down, also after a reboot", errors.Join(
		t.do(ctx, t.nodes[0], "phononctl node leave --force "+node),
		t.staysDown(ctx, node),
		t.powerOff(node), t.powerOn(ctx, node),
		t.staysDown(ctx, node),
		t.start(ctx, nil)))
}

// checkPurge ends the run, because it takes the package from a member of the cluster.
func (t *deployment) checkPurge(ctx context.Context) error {
	node := t.nodes[0]
	return passed("an upgrade leaves the node running; a removal stops and disables the units, and keeps the data", errors.Join(
		t.do(ctx, node, "pid=$("+property("MainPID")+")", "dpkg -i phonond_*.deb", "kill -0 $pid",
			"systemctl enable --now phonond-backup.timer", "apt remove -y phonond", "! kill -0 $pid"),
		t.expect(ctx, on(node, "systemctl is-active phonond-backup.timer"), false, "inactive"),
		t.do(ctx, node, "! find /etc/systemd | grep phonond"),
		t.do(ctx, node, "dpkg --purge phonond", "ls /var/lib/phonond/node.json /etc/phonond/node.key")))
}
