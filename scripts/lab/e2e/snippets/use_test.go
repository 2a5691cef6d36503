//go:build linux

package snippets

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/harness/testtool"
)

// TestSnippetsThatUseACluster runs the blocks that leave the nodes as they are, so that they can share one cluster.
func TestSnippetsThatUseACluster(t *testing.T) {
	t.Parallel()
	mirror := proctest.RunRedis(t)
	sentinels := map[string]string{"us-east-1": freeAddr(t), "eu-west-1": freeAddr(t)}
	c, err := proctest.Start(t.Context(), proctest.Options{
		Program: phonond,
		Dir:     t.TempDir(),
		Regions: []proctest.Region{{Name: "us-east-1", Nodes: 1}, {Name: "eu-west-1", Nodes: 1}},
		Config: snippet(t, "start/concepts.md", "placement_rules:") +
			snippet(t, "reference/configuration.md", "mirror:", "10.0.0.5", `"`+mirror+`"`),
		Host: func(_, region string) (proctest.Host, error) {
			return proctest.Host{Flags: []string{"--sentinel-listen", sentinels[region]}}, nil
		},
	})
	check(t, err)
	t.Cleanup(func() { c.Close() })
	for _, node := range c.Nodes() {
		check(t, node.AwaitLatestFeatures(t.Context()))
	}
	addr := c.Nodes()[0].RESP

	s := newShell(t, addr)
	s.expect("redis-cli PHONON.RESTORE REGIONS eu:1", "^eu-west-1$")
	s.run("redis-cli SET mirrored yes")
	newShell(t, mirror).await("redis-cli GET mirrored", "^yes$")
	s.await(snippet(t, "use/failover.md", "SENTINEL", "26379", port(sentinels["us-east-1"])), "\n"+port(addr)+"$")

	t.Run("backup", func(t *testing.T) { backUpAndRestore(t, addr) })
	t.Run("commands", func(t *testing.T) { sendCommands(t, addr) })
	t.Run("locks", func(t *testing.T) { takeLocks(t, addr) })
	t.Run("import", func(t *testing.T) { importFromRedis(t, addr) })
	t.Run("everywhere", func(t *testing.T) { placeEverywhere(t, addr) })
	t.Run("examples", func(t *testing.T) { runExamples(t, addr) })
}

func TestDevMirrorsAllKeysButLocks(t *testing.T) {
	t.Parallel()
	mirror := proctest.RunRedis(t)
	command := strings.Fields(snippet(t, "operate/mirror.md", "phonond dev --mirror", "127.0.0.1:6400", mirror))
	dev, err := proctest.StartDev(t.Context(), phonond, t.TempDir(), command[2:]...)
	check(t, err)
	t.Cleanup(func() { dev.Stop() })

	const record = "phonon_Update.users.7"
	cluster, copies := newShell(t, dev.Addr(0)), newShell(t, mirror)
	cluster.run("redis-cli -n 1 SET " + record + ".lock me; redis-cli -n 1 INCR phonon_" + record + ".refcount")
	cluster.run("redis-cli -n 1 SET " + record + " pickle")
	copies.await("redis-cli -n 1 KEYS '*'", "^"+record+"$")
	cluster.run("redis-cli -n 1 DEL " + record)
	copies.await("redis-cli -n 1 DBSIZE", "^0$")

	cluster.run("redis-cli SET user:1 ann")
	copies.await("redis-cli GET user:1", "^ann$")
}

// fromCrontab turns a crontab into a script. user is the column after the schedule, which only system crontabs have.
func fromCrontab(crontab, user string) string {
	return "set -a\n" + regexp.MustCompile(`(?m)^([\d*]+ +){5}`+user).ReplaceAllString(crontab, "")
}

func backUpAndRestore(t *testing.T, addr string) {
	s := newShell(t, addr)
	s.run("redis-cli SET greeting hello")
	s.run(snippet(t, "operate/backup.md", "backup verify"))
	s.run("redis-cli SET greeting damaged")
	s.run(snippet(t, "operate/backup.md", "restore --replace"))
	s.expect("redis-cli GET greeting", "^hello$")

	s.write("backup.conf", `upload=cp "$1" `+s.dir+"/uploaded\n")
	s.run("mkdir -m 700 phonond")
	crontab := snippet(t, "operate/nightly-backups.md", "--nightly",
		"/usr/bin/", "", "/etc/phonond/", "", "/var/backups/", "")
	s.run(fromCrontab(crontab, "phonond"))
	s.run("phononctl backup verify uploaded")
}

func sendCommands(t *testing.T, addr string) {
	s := newShell(t, addr)
	for line := range strings.Lines(snippet(t, "reference/commands.md", "AGG.DECLARE")) {
		s.run("redis-cli -n 2 " + line) // in database 0, the examples have an aggregator of the same name
	}
	s.expect("redis-cli -n 2 AGG.POSITION views access.log", "^120$")

	s.write("library.lua", snippet(t, "reference/commands.md", "#!lua"))
	s.expect("redis-cli -x FUNCTION LOAD <library.lua; redis-cli FCALL add 1 counter 5", "^counters\n5$")
}

func takeLocks(t *testing.T, addr string) {
	s := newShell(t, addr)
	for _, job := range []string{"backup.sh", "upload.sh", "nightly"} {
		s.run(`printf '#!/bin/sh\necho holds $PHONOND_LOCK_KEY\n' >` + job + "; chmod +x " + job)
	}
	s.expect(snippet(t, "use/lock-command.md", "./backup.sh"), "(?s)holds nightly.*holds nightly.*holds uploads")

	crontab := snippet(t, "use/lock-command.md", "--hold-at-least", "10.0.0.1:6379", freeAddr(t), "10.0.0.2:6379", addr,
		"/usr/bin/", "", "/usr/local/bin/", "./")
	s.expect("logger() { cat; }\n"+fromCrontab(crontab, ""), "holds nightly")
	s.expect("redis-cli EXISTS nightly", "^1$")

	s.run(snippet(t, "operate/users.md", "ACL SETUSER jobs"))
	const asJobs = "redis-cli --user jobs --pass secret --no-auth-warning "
	s.expect(asJobs+"LOCK.ACQUIRE jobs:report me 1000", `^\d{16}\n`)
	s.expect(asJobs+"LOCK.ACQUIRE report me 1000 2>&1 || true", "^NOPERM")

	token := strings.Fields(s.run("redis-cli LOCK.ACQUIRE invoices.lock billing-3 600000"))[0]
	s.run(snippet(t, "operate/troubleshoot.md", "lock force", "1798497600000007", token))
	s.expect("redis-cli EXISTS invoices.lock", "^0$")
}

func importFromRedis(t *testing.T, addr string) {
	s := newShell(t, addr)
	master := proctest.RunRedis(t, "--dir", s.dir, "--appendonly", "yes", "--appendfsync", "always")
	// Each import gets a key of its own.
	fill := func(key string) {
		newShell(t, master).run("redis-cli FLUSHALL; redis-cli SET " + key + " imported; redis-cli SAVE")
	}

	fill("sentinel")
	sentinel := freeAddr(t)
	s.write("sentinel.conf", "sentinel monitor cache 127.0.0.1 "+port(master)+" 1\n")
	s.run("redis-server sentinel.conf --sentinel --bind 127.0.0.1 --port " + port(sentinel) + " &")
	newShell(t, sentinel).await("redis-cli PING", "PONG")
	s.run(snippet(t, "use/import.md", "master_name", "SENTINEL:26379", sentinel))

	fill("piped")
	s.run("gzip dump.rdb")
	fill("file")
	s.run(snippet(t, "use/import.md", "dump.rdb", "rclone cat store:redis/", "cat "))

	fill("aof")
	s.run("mkdir COPY; cp -r appendonlydir COPY")
	copied := freeAddr(t)
	start, load := cutLastLine(snippet(t, "use/import.md", "--appendonly", "6390", port(copied)))
	s.run(start)
	newShell(t, copied).await("redis-cli DBSIZE", "^1$")
	s.run(load)

	s.expect("redis-cli EXISTS sentinel piped file aof", "^4$")
}

func placeEverywhere(t *testing.T, addr string) {
	s := newShell(t, addr)
	place, undo := cutLastLine(snippet(t, "use/reads.md", "phononctl place"))
	s.run(place)
	s.await("phononctl place --list", "config:.*everywhere")
	s.run(undo)
	s.await("phononctl place --list | sed -n '/config:.*everywhere/p'", "^$")
}

func runExamples(t *testing.T, addr string) {
	testtool.Need(t, "gunicorn", "curl", "psql")
	s := newShell(t, addr)
	data, err := os.MkdirTemp("", "phonond-postgres-") // the user postgres cannot enter t.TempDir
	check(t, err)
	t.Cleanup(func() { os.RemoveAll(data) })
	if os.Geteuid() == 0 {
		s.run("chown postgres " + data)
		s.prelude += `
			initdb() { setpriv --reuid=postgres --regid=postgres --clear-groups initdb "$@"; }
			pg_ctl() { setpriv --reuid=postgres --regid=postgres --clear-groups pg_ctl "$@"; }
		`
	}
	bin := s.run("ls -d /usr/lib/postgresql/*/bin | tail -n 1")
	t.Cleanup(func() { s.try("PATH=$PATH:" + bin + "; pg_ctl --pgdata " + data + " --mode immediate stop") })

	// Fill the build cache first, because compiling beside other tests can take longer than a script may.
	for _, example := range []string{"./consumer", "./counter"} {
		check(t, exec.Command("go", "run", "-C", checkout+"/docs/examples", "-exec", "true", example).Run())
	}

	start, query := cutLastLine(snippet(t, "examples/README.md", "gunicorn",
		"sudo apt install", "#", "/usr/lib/postgresql/15/bin", bin, "/tmp/views", data,
		"localhost:6379", addr, "5433", port(freeAddr(t)), "8000", port(freeAddr(t))))
	s.expect(fmt.Sprintf("cd %q/docs/examples\n%sdeclare -p DSN >%q/variables", checkout, start, s.dir), `"remaining": 999`)
	s.await(". ./variables\n"+query, `/home +\| +2\n`)
}

func TestSnippetOfLocalReads(t *testing.T) {
	t.Parallel()
	testtool.Need(t, "redis-benchmark")
	start, _ := cutLastLine(snippet(t, "use/reads.md", "phonond dev"))
	dev, err := proctest.StartDev(t.Context(), phonond, t.TempDir(), strings.Fields(start)[2:]...)
	check(t, err)
	t.Cleanup(dev.Stop)
	west := dev.Addr(6382 - 6379)
	_, benchmark := cutLastLine(snippet(t, "use/reads.md", "phonond dev", "6382", port(west)))
	newShell(t, west).expect(benchmark, "1000 requests completed")
}
