//go:build unix

// Package deployguide runs the commands of the deployment guide on machines simulated by Linux namespaces: it brings
// up a cluster, puts HAProxy in front of it, adds a node, renews the certificates, and tests the systemd unit.
// "make deploy" runs it, as root on Debian.
//
// "make drill" follows the pages on backups in the same way.
//
// The package, apt, systemd and the network are real. The scripts in fakes replace ssh and scp.
package deployguide

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"phonond/client/admin"
	"phonond/scripts/harness/proctest"
)

const (
	// stepTimeout limits each command, and each wait for a condition.
	stepTimeout = 2 * time.Minute
	// target is the time within which the guide's steps must bring up the cluster.
	target = 5 * time.Minute
	// clientDir is the directory with the clients' credentials on the operator's machine.
	clientDir = "phonond-cluster/clients/client"
)

// deployment is the state of one run.
type deployment struct {
	*machines
	manual manual
	nodes  []string // the nodes started so far
}

// Run runs the subcommand "deploy" with the given command-line arguments.
func Run(ctx context.Context, args []string) error {
	return runSteps(ctx, "deploy", args, func(t *deployment) []step {
		return []step{
			t.bringUp, t.useCluster, t.checkSecurity, t.useProxy, t.addNode, t.checkWrongFiles, t.renew, t.checkUnit,
			t.checkPurge,
		}
	})
}

type step = func(context.Context) error

// runSteps boots the machines, and runs a subcommand's steps on them.
func runSteps(ctx context.Context, name string, args []string, steps func(*deployment) []step) (err error) {
	fs := flag.NewFlagSet(name, flag.ContinueOnError)
	deb := fs.String("package", "", "the Debian package `file`, built by scripts/package/build.sh")
	if err := fs.Parse(args); err != nil {
		return err
	}
	if *deb == "" || os.Geteuid() != 0 {
		return fmt.Errorf("%w: -package and root are required", proctest.ErrUsage)
	}
	var t deployment
	t.manual, err = readManual(guideDir)
	if err != nil {
		return err
	}
	data, err := os.ReadFile(*deb)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("/tmp", "phonond-deploy-") // outside the directories that the machines overlay
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	t.machines, err = newMachines(ctx, dir, nodesIn(slices.Concat(t.manual.create, t.manual.add)))
	defer func() { err = errors.Join(err, t.close()) }()
	if err != nil {
		return err
	}
	fmt.Println("The machines are namespaces. Scripts stand in for ssh and scp; systemd, apt and the package are real.")
	// The guide assumes that the package is installed on the operator's machine.
	if err := os.WriteFile(t.path(operator, "root/"+filepath.Base(*deb)), data, 0o644); err != nil {
		return err
	}
	if _, err := t.run(ctx, "apt install -y ./phonond_*.deb"); err != nil {
		return err
	}
	for _, step := range steps(&t) {
		if err := step(ctx); err != nil {
			return fmt.Errorf("%w\n%s", err, t.logs())
		}
	}
	return nil
}

// follow runs commands from the guide, and returns the output of the last one.
func (t *deployment) follow(ctx context.Context, commands []string) (out string, err error) {
	for _, c := range commands {
		fmt.Println("$", c)
		if out, err = t.run(ctx, c); err != nil {
			break
		}
	}
	return out, err
}

// eventually repeats a command until it succeeds and accept approves its output.
func (t *deployment) eventually(ctx context.Context, command string, accept func(out string) bool) error {
	return proctest.Within(ctx, stepTimeout, func() error {
		out, err := t.run(ctx, command)
		if err == nil && !accept(out) {
			err = fmt.Errorf("%s: unexpected output:\n%s", command, out)
		}
		return err
	})
}

// is returns a condition for eventually that accepts exactly want.
func is(want string) func(string) bool { return func(out string) bool { return out == want } }

// property returns a command that prints a property of the node's unit.
func property(name string) string { return "systemctl show phonond --value -p " + name }

// start starts nodes, and waits until each is ready and reports a healthy cluster.
func (t *deployment) start(ctx context.Context, nodes []string) error {
	for _, node := range nodes {
		if _, err := t.follow(ctx, forNode(t.manual.start, node)); err != nil {
			return err
		}
	}
	for _, node := range nodes {
		if err := t.eventually(ctx, on(node, property("StatusText")), is("ready")); err != nil {
			return err
		}
		if !slices.Contains(t.nodes, node) {
			t.nodes = append(t.nodes, node)
		}
	}
	for _, node := range t.nodes {
		err := t.eventually(ctx, on(node, "phononctl status -o json"), func(out string) bool {
			var s admin.Status
			return json.Unmarshal([]byte(out), &s) == nil && s.Node == node && s.Nodes == len(t.nodes) && s.Regions == 2 && s.Healthy
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (t *deployment) bringUp(ctx context.Context) error {
	began := time.Now()
	if _, err := t.follow(ctx, t.manual.create); err != nil {
		return err
	}
	if err := t.start(ctx, nodesIn(t.manual.create)); err != nil {
		return err
	}
	took := time.Since(began)
	fmt.Printf("ok: %d nodes are healthy after %.0f s, with %d cluster-wide command and %d per node\n",
		len(t.nodes), took.Seconds(), len(t.manual.create), len(t.manual.start))
	if took > target {
		return fmt.Errorf("bringing up the cluster took more than %v", target)
	}
	return nil
}

// redisCLI returns a command line of redis-cli for a node, with or without TLS and the password.
func redisCLI(node string, tls, password bool, command string) string {
	line := "redis-cli -h " + node + domain
	if tls {
		line += " --tls --cacert " + clientDir + "/clients-ca.crt"
	}
	if password {
		line = "REDISCLI_AUTH=$(cat " + clientDir + "/password) " + line
	}
	return line + " " + command
}

// expect runs a command once. Its output must contain want, and it must succeed if and only if ok is set.
func (t *deployment) expect(ctx context.Context, command string, ok bool, want string) error {
	if out, err := t.run(ctx, command); (err == nil) != ok || !strings.Contains(out, want) {
		return fmt.Errorf("%s: got %q (%v), want %q", command, out, err, want)
	}
	return nil
}

// readsGreeting checks that every node serves the key that the guide's client wrote.
func (t *deployment) readsGreeting(ctx context.Context) (err error) {
	for _, node := range t.nodes {
		err = errors.Join(err, t.expect(ctx, redisCLI(node, true, true, "GET greeting"), true, "hello"))
	}
	return err
}

func (t *deployment) useCluster(ctx context.Context) error {
	out, err := t.follow(ctx, t.manual.status)
	if err != nil {
		return err
	}
	fmt.Println(out)
	if _, err := t.follow(ctx, t.manual.client); err != nil {
		return err
	}
	return passed("every node serves a key written with the clients' credentials", t.readsGreeting(ctx))
}

func (t *deployment) checkSecurity(ctx context.Context) (err error) {
	for _, node := range t.nodes {
		err = errors.Join(err,
			t.expect(ctx, redisCLI(node, false, true, "-e SET greeting plain"), false, ""),
			t.expect(ctx, redisCLI(node, true, false, "-e SET greeting anonymous"), false, "NOAUTH"),
			t.expect(ctx, on(node, "runuser -u nobody -- cat /etc/phonond/password"), false, "Permission denied"),
			t.expect(ctx, on(node, "stat -c %U /proc/$("+property("MainPID")+")"), true, "phonond"),
			t.expect(ctx, on(node, "find /root /etc/phonond -name \\*-ca.key | wc -l | grep -x 0"), true, "0"))
	}
	return passed("nodes reject clients without TLS or the password, run as phonond, hide their secrets, and have no CA key",
		errors.Join(err, t.readsGreeting(ctx)))
}

func (t *deployment) addNode(ctx context.Context) error {
	if _, err := t.follow(ctx, t.manual.add); err != nil {
		return err
	}
	if err := t.start(ctx, nodesIn(t.manual.add)); err != nil {
		return err
	}
	return passed(fmt.Sprintf("the cluster has %d nodes", len(t.nodes)), t.readsGreeting(ctx))
}

// checkWrongFiles gives a node another node's files: "phonond install" must reject them, and after a plain cp,
// "phononctl node may-restart" must detect them.
func (t *deployment) checkWrongFiles(ctx context.Context) error {
	node, other := t.nodes[0], t.nodes[1]
	mayRestart := on(other, "phononctl node may-restart "+node)
	err := errors.Join(
		t.expect(ctx, mayRestart+" --wait", true, "yes"),
		t.expect(ctx, "scp -r phonond-cluster/nodes/"+other+" root@"+node+domain+":", true, ""),
		t.expect(ctx, on(node, "phonond install "+other), false, "Nothing was changed"),
		t.expect(ctx, on(node, "cp "+other+"/node.* /etc/phonond"), true, ""),
		t.expect(ctx, mayRestart, false, "config check fails on node "+node),
		t.expect(ctx, on(node, "phonond install --force "+node), true, ""),
		t.expect(ctx, mayRestart+" --wait", true, "yes"))
	return passed("install refuses the files of another node, and a node that has them may not restart", err)
}

// renew checks that every node serves its new certificate without a restart, and that the old password is still valid.
func (t *deployment) renew(ctx context.Context) error {
	process := property("MainPID")
	served := func(node string) string {
		return "openssl s_client -connect " + node + domain + ":6379 </dev/null 2>/dev/null | openssl x509"
	}
	pids := map[string]string{}
	old := map[string]string{}
	_, err := t.run(ctx, "cp -r "+clientDir+" old-client")
	for _, node := range t.nodes {
		var errPid, errCert error
		pids[node], errPid = t.run(ctx, on(node, process))
		old[node], errCert = t.run(ctx, served(node))
		err = errors.Join(err, errPid, errCert)
	}
	if err != nil {
		return err
	}
	if _, err := t.follow(ctx, t.manual.renew); err != nil {
		return err
	}
	if err := t.start(ctx, t.nodes); err != nil {
		return err
	}
	for _, node := range t.nodes {
		renewed, errRead := t.run(ctx, "cat phonond-cluster/nodes/"+node+"/resp.crt")
		err = errors.Join(err, errRead,
			t.eventually(ctx, served(node), func(out string) bool { return out == renewed && out != old[node] }),
			t.expect(ctx, on(node, process+" | grep -x "+pids[node]), true, ""))
	}
	err = errors.Join(err, t.readsGreeting(ctx), t.expect(ctx, "phononctl --config old-client lock job -- echo locked", true, "locked"))
	return passed("all nodes use new certificates without a restart, and clients keep their files", err)
}

// passed prints the description of a check unless err is set, and returns err.
func passed(what string, err error) error {
	if err == nil {
		fmt.Println("ok:", what)
	}
	return err
}
