//go:build linux

package snippets

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/harness/testtool"
)

// hosts has the addresses that stand for the machines under example.com.
var hosts = map[string]string{
	"use1-a": "127.0.0.2", "use1-b": "127.0.0.3", "usw1-a": "127.0.0.4", "usw1-b": "127.0.0.5",
	"new": "127.0.0.6", "witness": "127.0.0.7",
}

// regions has the manual's four nodes.
var regions = map[string]string{
	"use1-a": "us-east-1", "use1-b": "us-east-1", "usw1-a": "us-west-1", "usw1-b": "us-west-1",
}

// machines runs the nodes of a secured cluster, each with a loopback address, and a directory for /etc/phonond. In its
// shell, ssh and systemctl are stand-ins that start or restart a node. "make deploy" tests the real unit.
type machines struct {
	*shell
	files string            // the directory that "phonond init" or "phonond cert" writes
	ports map[string]string // the free ports that stand for the default ones

	mu      sync.Mutex
	running map[string]*proctest.Process // by machine
}

func newMachines(t *testing.T, files string) *machines {
	testtool.Need(t, "curl", "redis-cli")
	testtool.NeedLoopback(t, hosts["use1-a"])
	m := &machines{files: files, ports: map[string]string{}, running: map[string]*proctest.Process{}}
	for _, standard := range []string{":6379", ":7379", ":7946", ":8379", ":26379"} {
		m.ports[standard] = ":" + port(freeAddr(t))
	}
	m.shell = newShell(t, hosts["use1-b"]+m.ports[":6379"])
	systemd := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := m.restart(r.URL.Path[1:]); err != nil {
			t.Error(err)
			w.WriteHeader(http.StatusInternalServerError)
		}
	}))
	t.Cleanup(func() {
		systemd.Close()
		for machine, p := range m.running {
			p.Kill()
			if t.Failed() {
				t.Logf("log of %s:\n%s", machine, m.run("tail -n 20 "+machine+".log"))
			}
		}
	})
	m.prelude += fmt.Sprintf(`
		export PHONONCTL_CACERT=%[1]s/clients-ca.crt PHONONCTL_PASSWORD=$(cat %[1]s/password 2>/dev/null)
		admin() { REDISCLI_AUTH=$PHONONCTL_PASSWORD redis-cli --tls --cacert $PHONONCTL_CACERT "$@"; }
		ssh() { local host=${1#root@}; machine=${host%%.example.com} "${@:2}"; }
		systemctl() { [[ $* =~ ^(restart|enable --now)\ phonond$ ]] && curl -fsS %[2]s/$machine; }
	`, files, systemd.URL)
	return m
}

func (m *machines) restart(machine string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if p := m.running[machine]; p != nil {
		p.Terminate()
		<-p.Done()
	}
	log, err := os.Create(filepath.Join(m.dir, machine+".log"))
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command(phonond, "server", "--config", filepath.Join(m.dir, machine, "phonond.yaml"))
	cmd.Stdout, cmd.Stderr = log, log
	p, err := proctest.StartProcess(cmd)
	if err == nil {
		m.running[machine] = p
	}
	return err
}

func (m *machines) process(machine string) *proctest.Process {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.running[machine]
}

// local replaces the manual's hosts and ports in text.
func (m *machines) local(text string) string {
	var pairs []string
	for machine, ip := range hosts {
		pairs = append(pairs, machine+".example.com", ip)
	}
	for standard, free := range m.ports {
		pairs = append(pairs, standard, free)
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

// copyFiles puts a node's certificates, secrets and configuration on a machine.
func (m *machines) copyFiles(node, machine, config string) {
	dir := filepath.Join(m.dir, machine)
	m.run("cp -rT " + m.files + "/nodes/" + node + " " + machine)
	config = m.local(strings.ReplaceAll(config, ".example.com", ".example.com:7379")) // all hosts in it are peers
	paths := strings.NewReplacer("0.0.0.0", hosts[machine], "/etc/phonond", dir, "/var/lib/phonond", dir+".data")
	m.write(machine+"/phonond.yaml", paths.Replace(config))
}

// install starts a node on a machine, with the files from "phonond init".
func (m *machines) install(node, machine string) {
	m.copyFiles(node, machine, read(m.t, m.dir, m.files, "nodes", node, "phonond.yaml"))
	check(m.t, m.restart(machine))
}

// awaitHealthy waits until the cluster has a number of nodes, all of them are ready, and no replicas are being moved.
// It ignores other warnings, which a busy machine can cause.
func (m *machines) awaitHealthy(nodes int) {
	m.t.Helper()
	m.await(`phononctl status -o json | tee status; ! grep -E 'unready_nodes|being moved|is down' status`,
		fmt.Sprintf(`(?s)"nodes": %d,.*"healthy": true`, nodes))
}

func TestSnippetsThatDeployWithoutInit(t *testing.T) {
	t.Parallel()
	testtool.Need(t, "prometheus")
	m := newMachines(t, "phonond-certs")
	m.run(m.local(snippet(t, "operate/security.md", "phonond cert")))
	for node, region := range regions {
		m.copyFiles(node, node, snippet(t, "operate/without-init.md", "data_dir:", "node: use1-a", "node: "+node,
			"region: us-east-1", "region: "+region, "advertise: use1-a", "advertise: "+node))
		m.run("machine=" + node + "\n" + snippet(t, "operate/without-init.md", "config check",
			"/etc/phonond", node, "root:phonond", "$(id -u):$(id -g)", "runuser -u phonond -- ", ""))
	}
	m.awaitHealthy(4)

	m.run("admin ACL SETUSER worker on '>secret' '~*' +@all; cp $PHONONCTL_CACERT ca.pem")
	connect := snippet(t, "use/python.md", "phonond.Client(", "a.example.org", hosts["use1-b"],
		"b.example.org", hosts["use1-a"], `/0"`, `/0?ssl_ca_certs=ca.pem"`)
	m.write("connect.py", "import phonond\n"+m.local(connect)+"print(client.acl_whoami())\n")
	m.await(fmt.Sprintf("PYTHONPATH=%q/client/python /usr/bin/python3 connect.py", checkout), "^worker$")

	m.run("admin ACL SETUSER prometheus on '>secret' +info; cp $PHONONCTL_CACERT .")
	m.write("phonond-password", "secret")
	m.write("phonond-alerts.yaml", read(t, checkout, "docs/monitoring/alerts.yaml"))
	scrape := m.local(snippet(t, "operate/monitoring.md", "scrape_configs:"))
	m.write("prometheus.yml", "global: {scrape_interval: 2s}\n"+scrape)
	web := freeAddr(t)
	m.run("prometheus --config.file prometheus.yml --storage.tsdb.path metrics --web.listen-address " + web + " &")
	m.await("curl -fsS "+web+`/api/v1/query -d 'query=sum(up{job="phonond"})'`, `,"4"\]`)
	m.expect("curl -fsS "+web+"/api/v1/rules", "PhonondBackupOld")

	before := m.process("usw1-b")
	m.run(m.local(snippet(t, "operate/upgrades.md", "may-restart")))
	if m.process("usw1-b") == before {
		t.Error("the loop has not restarted the last node")
	}
	m.awaitHealthy(4)
}

func TestProxyConnectsAClientWithoutPasswordOrTLS(t *testing.T) {
	t.Parallel()
	testtool.Need(t, "/usr/sbin/haproxy")
	m := newMachines(t, "phonond-certs")
	m.run(m.local(snippet(t, "operate/security.md", "phonond cert")))
	for node, region := range regions {
		m.copyFiles(node, node, snippet(t, "operate/without-init.md", "data_dir:", "node: use1-a", "node: "+node,
			"region: us-east-1", "region: "+region, "advertise: use1-a", "advertise: "+node,
			"  password_file: /etc/phonond/password\n", "", "resp.key}", "resp.key, client_ca: /etc/phonond/clients-ca.crt}"))
		check(t, m.restart(node))
	}

	proxy := freeAddr(t)
	m.write("haproxy.cfg", m.local(snippet(t, "use/phonon.md", "listen phonond", "127.0.0.1:6379", proxy,
		"port 8379", "port "+port(m.ports[":8379"]))))
	m.run("cd phonond-certs/clients/client; /usr/sbin/haproxy -f ../../../haproxy.cfg &")
	worker := newShell(t, proxy)
	worker.await("redis-cli -n 1 SET User.7.lock me", "^OK$")

	check(t, m.process("use1-a").Kill())
	worker.await("redis-cli -n 1 GET User.7.lock; redis-cli -n 1 GET User.7.lock", "^me\nme$")
}

func TestSnippetsThatChangeTheTopology(t *testing.T) {
	t.Parallel()
	m := newMachines(t, "phonond-cluster")
	m.run(snippet(t, "operate/deploy.md", "phonond init --cluster"))
	m.run("phonond init us-east-1/use1-b=use1-b.example.com," + hosts["use1-b"]) // the name that phononctl verifies
	for node := range regions {
		m.install(node, node)
	}
	m.awaitHealthy(4)

	// The client has to find use1-b, because no other certificate names its node's loopback address.
	const hostsFile = "phonond-cluster/clients/client/hosts.json"
	m.write(hostsFile, m.local(read(t, m.dir, hostsFile)))
	connect := snippet(t, "operate/deploy.md", "phonond.configure(")
	m.write("connect.py", connect+"with phonond.Process() as p, p.lock('a'): print('locked')")
	m.await(fmt.Sprintf("PYTHONPATH=%q/client/python /usr/bin/python3 connect.py", checkout), "locked$")

	check(t, m.process("use1-a").Kill())
	m.run(snippet(t, "operate/topology.md", "new.example.com"))
	m.install("use1-a", "new")
	m.await("phononctl members", "use1-a.*"+hosts["new"])
	m.awaitHealthy(4)

	declare, survive := cutLastLine(snippet(t, "operate/topology.md", "region witness"))
	m.run(declare)
	m.run("phonond init eu-central-1=witness.example.com")
	m.install("witness", "witness")
	m.awaitHealthy(5)
	m.run(survive)
	m.awaitHealthy(5)
	m.await("phononctl status", "survival goal +region\n")
	m.run("phononctl survive node")
	m.awaitHealthy(5)

	leave, remove := cutLastLine(snippet(t, "operate/topology.md", "node leave", "leave NODE", "leave usw1-b",
		"remove NODE", "remove use1-a"))
	m.await(leave, "") // it is rejected while a node seems to be down
	m.awaitHealthy(4)
	check(t, m.process("new").Kill())
	m.await(remove, "") // it is rejected until the others notice that the node is down
	m.awaitHealthy(3)

	// Nothing translates these addresses, so no node starts with them.
	m.run(snippet(t, "operate/settings.md", "--client-address"))
	m.expect("cat phonond-cluster/nodes/use1-b/phonond.yaml", `advertise: "?203.0.113.2:7000`)
}

// countWithIoredis takes one lock from 50 tasks on one connection, until the file "stop" exists.
const countWithIoredis = `
import { existsSync, appendFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { redis, withLock } from "./locks.mjs";

let holders = 0, last = 0;
await Promise.all(Array.from({ length: 50 }, async () => {
  while (!existsSync("stop")) await withLock("counter", async (token) => {
    if (++holders > 1 || token <= last) throw new Error("two holders");
    if (typeof token !== "bigint" || !redis.options.stringNumbers) throw new Error("tokens can be rounded");
    last = token;
    await sleep(20);
    appendFileSync("grants", "granted\n");
    holders--;
  });
}));
const revoked = withLock("counter", async (token, signal) => {
  await redis.call("LOCK.FORCE", "counter", token);
  await new Promise((resolve) => signal.addEventListener("abort", resolve));
});
console.log(await revoked.catch((error) => error.name), await redis.exists("counter"));
redis.disconnect();
`

func TestRecipeForIoredisHoldsLocksThroughAFailover(t *testing.T) {
	t.Parallel()
	modules := filepath.Join(checkout, "scripts/lab/compat/clients/node/node_modules")
	testtool.Need(t, "node")
	m := newMachines(t, "phonond-cluster")
	m.run(snippet(t, "operate/deploy.md", "phonond init --cluster"))
	for node, region := range regions {
		m.run(fmt.Sprintf("phonond init %s/%s=%[2]s.example.com,%s", region, node, hosts[node]))
	}
	for node := range regions {
		m.install(node, node)
	}
	m.awaitHealthy(4)

	m.write("locks.mjs", m.local(snippet(t, "use/redis-locks.md", "ioredis", "26379", port(m.ports[":26379"]), "30_000", "15_000")))
	m.write("count.mjs", countWithIoredis)
	m.run("ln -s " + modules + " .; node count.mjs >count.log 2>&1 &")
	const grants = "test -s grants || cat count.log; wc -l <grants"
	m.await(grants, `^([3-9]|\d\d+)$`)

	master := m.run("admin -p " + port(m.ports[":26379"]) + " SENTINEL GET-MASTER-ADDR-BY-NAME mymaster 2>/dev/null")
	for node := range regions {
		if strings.HasPrefix(master, hosts[node]) {
			check(t, m.process(node).Kill())
			master = ""
		}
	}
	if master != "" {
		t.Fatalf("the master %q is none of the nodes", master)
	}
	m.run("rm grants")
	m.await(grants, `^([3-9]|\d\d+)$`)
	m.run("touch stop")
	m.await("tail -n 5 count.log", "AbortError 0$")
}
