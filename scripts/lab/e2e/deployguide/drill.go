//go:build unix

package deployguide

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"phonond/client/admin"
)

const (
	drillPage = "docs/operate/nightly-backups.md"
	drillKeys = 5000
	// drillInterval stands for the day between two backups.
	drillInterval = 15 * time.Second
	phononctl     = "phononctl --config " + clientDir + " "
	// survivor is the node that the drill's applications use. exampleNode dies.
	survivor = "usw1-a"
)

// mirrorPorts are the ports of each region's Redis, on the operator's machine.
var mirrorPorts = map[string]int{"us-east-1": 6401, "us-west-1": 6402}

// drill destroys a cluster, and restores its nightly backup from a bucket.
type drill struct {
	*deployment
	setUp, try, restore []string // the commands of drillPage

	file  string // the last backup in the bucket
	token int64  // the last fencing token of the old cluster
}

// Drill runs the subcommand "drill" with the given command-line arguments. It needs rclone and weed in PATH.
func Drill(ctx context.Context, args []string) error {
	var d drill
	if err := d.readPage(drillPage); err != nil {
		return err
	}
	return runSteps(ctx, "drill", args, func(t *deployment) []step {
		d.deployment = t
		return []step{d.startServers, d.create, d.fill, d.night, d.destroy, d.checkService, d.checkMirrors}
	})
}

// readPage extracts the commands from the page at path.
func (d *drill) readPage(path string) error {
	page, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	sections := map[string]*[]string{"Set up the upload": &d.setUp, "Try it": &d.try, "Restore from the bucket": &d.restore}
	for heading, commands := range sections {
		*commands, err = commandsIn(page, heading)
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
	}
	return nil
}

// startServers starts the bucket and the mirrors.
func (d *drill) startServers(ctx context.Context) error {
	for _, name := range []string{"rclone", "weed"} {
		path, err := exec.LookPath(name)
		if err == nil {
			err = d.addProgram(path)
		}
		if err != nil {
			return err
		}
	}
	for name, text := range map[string]string{
		"s3.json":     `{"identities": [{"name": "drill", "credentials": [{"accessKey": "drill", "secretKey": "secret"}], "actions": ["Admin"]}]}`,
		"rclone.conf": "[offsite]\ntype = s3\nprovider = SeaweedFS\naccess_key_id = drill\nsecret_access_key = secret\nendpoint = http://" + operator + domain + ":8333\n",
	} {
		if err := os.WriteFile(d.path(operator, "root/"+name), []byte(text), 0o600); err != nil {
			return err
		}
	}
	servers := []string{
		"weed -logdir /root server -dir /root -ip " + subnet + "1 -master.volumeSizeLimitMB 64 -volume.max 32 -s3 -s3.config s3.json",
	}
	for _, port := range mirrorPorts {
		servers = append(servers, fmt.Sprintf("redis-server --port %d --protected-mode no --save ''", port))
	}
	for _, command := range servers {
		if _, err := d.serve(ctx, command); err != nil {
			return err
		}
	}
	return d.eventually(ctx, "rclone --config rclone.conf --retries 1 --low-level-retries 1 mkdir offsite:backups", is(""))
}

func (d *drill) create(ctx context.Context) error {
	create := fmt.Sprintf("%s --set backup.min_interval=%v", d.manual.create[0], drillInterval)
	var mirrors []string
	for region, port := range mirrorPorts {
		const format = `%s: {addresses: ["%s%s:%d"], include: ["*"], tls: {enabled: false}}` // the subnet is not private
		mirrors = append(mirrors, fmt.Sprintf(format, region, operator, domain, port))
	}
	create += " --set 'mirror={" + strings.Join(mirrors, ", ") + "}'"
	if _, err := d.follow(ctx, append([]string{create}, d.setUp...)); err != nil {
		return err
	}
	if err := d.start(ctx, nodesIn(d.manual.create)); err != nil {
		return err
	}
	if _, err := d.follow(ctx, d.try); err != nil {
		return err
	}
	return passed("the first backup is in the bucket", d.expectFiles(ctx, 1))
}

// asBilling returns a command line of redis-cli for an application with a user of its own.
func asBilling(command string) string {
	return "REDISCLI_AUTH=billing-secret " + redisCLI(survivor, true, false, "--user billing "+command)
}

// eachKey returns a command that prints format for each key, with & replaced by its name. The keys are in both regions.
func eachKey(format string) string {
	return fmt.Sprintf("(seq -f billing:east:%%g %[1]d; seq -f billing:west:%%g %[1]d) | sed 's/.*/%s/'", drillKeys/2, format)
}

// hasAllKeys checks that a command line of redis-cli reads the name of each key as its value.
func (d *drill) hasAllKeys(ctx context.Context, cli string) error {
	_, err := d.run(ctx, eachKey("&")+" >keys && xargs env "+cli+" MGET <keys | cmp - keys")
	return err
}

func (d *drill) fill(ctx context.Context) error {
	_, err := d.follow(ctx, []string{
		phononctl + "place billing:west: us-west-1",
		redisCLI(survivor, true, true, "-e ACL SETUSER billing on '>billing-secret' '~billing:*' +@all -@admin"),
		redisCLI(survivor, true, true, "-e CONFIG SET notify-keyspace-events xE"),
		eachKey("SET & &") + " | " + asBilling("--pipe"),
	})
	return err
}

// night lets the timers fire while a node is dead. The first uploads fail.
func (d *drill) night(ctx context.Context) error {
	before, err := d.lastBackup(ctx)
	if err = errors.Join(err, d.powerOff(exampleNode)); err != nil {
		return err
	}
	err = d.eventually(ctx, redisCLI(survivor, true, true, "PHONON.BACKUP NIGHTLY"), func(out string) bool {
		ms, _ := strconv.ParseInt(out, 10, 64)
		return ms > drillInterval.Milliseconds()
	})
	onSurvivors := func(command, want string) {
		for _, node := range d.nodes {
			if node != exampleNode && err == nil {
				err = d.eventually(ctx, on(node, command), is(want))
			}
		}
	}
	const dropIns = "/run/systemd/system/phonond-backup.timer.d"
	onSurvivors("chmod g-r /etc/phonond/rclone.conf && systemctl is-enabled phonond-backup.timer", "enabled")
	onSurvivors("mkdir -p "+dropIns+` && printf "[Timer]\nOnActiveSec=1\nAccuracySec=1\nRandomizedDelaySec=0\n" >`+dropIns+"/soon.conf && systemctl daemon-reload",
		"")
	onSurvivors(`systemctl try-restart phonond-backup.timer`, "")
	onSurvivors(`journalctl -u phonond-backup | grep -c "attempt 1 of .* upload"`, "1")
	if after, failed := d.lastBackup(ctx); err != nil || failed != nil || after != before {
		return errors.Join(err, failed, fmt.Errorf("after failed uploads, the last backup is of %d, want %d", after, before))
	}
	fmt.Println("ok: failed uploads do not count as a backup")

	onSurvivors("chmod g+r /etc/phonond/rclone.conf", "")
	onSurvivors("systemctl show phonond-backup --value -p ActiveState", "inactive") // a failure would leave it "failed"
	if after, failed := d.lastBackup(ctx); err != nil || failed != nil || after <= before {
		return errors.Join(err, failed, fmt.Errorf("the last backup is of %d, want one after %d", after, before))
	}
	return passed("with "+exampleNode+" dead, three timers upload one backup", d.expectFiles(ctx, 2))
}

func (d *drill) lastBackup(ctx context.Context) (int64, error) {
	var s admin.Status
	out, _ := d.run(ctx, on(survivor, "phononctl status -o json 2>/dev/null")) // its exit code reports the cluster's health
	err := json.Unmarshal([]byte(out), &s)
	return s.LastBackup, err
}

func (d *drill) expectFiles(ctx context.Context, want int) error {
	out, err := d.run(ctx, d.try[len(d.try)-1])
	files := strings.Fields(out)
	if err != nil || len(files) != want {
		return errors.Join(err, fmt.Errorf("the bucket has %q, want %d files", files, want))
	}
	d.file = files[want-1]
	return nil
}

func (d *drill) nextToken(ctx context.Context) (int64, error) {
	out, err := d.run(ctx, asBilling("-e LOCK.ACQUIRE billing:lock drill 1"))
	if err != nil {
		return 0, err
	}
	token, _, _ := strings.Cut(out, "\n")
	return strconv.ParseInt(token, 10, 64)
}

// destroy replaces all machines by blank ones, and restores the last backup.
func (d *drill) destroy(ctx context.Context) (err error) {
	d.token, err = d.nextToken(ctx)
	if err != nil {
		return err
	}
	for _, node := range d.nodes {
		if err := d.replace(ctx, node); err != nil {
			return err
		}
	}
	began := time.Now()
	if err := d.start(ctx, d.nodes); err != nil {
		return err
	}
	if err := d.expect(ctx, asBilling("-e DBSIZE"), false, "WRONGPASS"); err != nil {
		return err
	}
	out, err := d.follow(ctx, []string{strings.Replace(d.restore[0], "FILE", d.file, 1)})
	fmt.Println(out)
	return passed(fmt.Sprintf("from blank machines to a restored cluster in %.0f s", time.Since(began).Seconds()), err)
}

func (d *drill) checkService(ctx context.Context) error {
	token, err := d.nextToken(ctx)
	if err == nil && token <= d.token {
		err = fmt.Errorf("the new cluster's token %d does not exceed the old one's, %d", token, d.token)
	}
	return passed("applications log in with their old passwords, find their keys and rules, and get higher tokens", errors.Join(err,
		d.hasAllKeys(ctx, asBilling("")),
		d.expect(ctx, asBilling("-e GET other"), false, "NOPERM"),
		d.expect(ctx, redisCLI(survivor, true, true, "CONFIG GET notify-keyspace-events"), true, "xE"),
		d.expect(ctx, redisCLI(survivor, true, true, "PHONON.RESTORE REGIONS billing:west:1"), true, "us-west-1")))
}

func (d *drill) checkMirrors(ctx context.Context) error {
	var err error
	for region, port := range mirrorPorts {
		err = errors.Join(err,
			d.eventually(ctx, phononctl+"-o wide mirror status "+region+" | grep -q 'may hold the only copy'", is("")),
			d.hasAllKeys(ctx, fmt.Sprint("redis-cli -p ", port)),
			d.expect(ctx, phononctl+"mirror resync --yes "+region, true, "Resync started"))
	}
	if err := passed("the mirrors keep their keys until the takeover is confirmed", err); err != nil {
		return err
	}

	err = d.expect(ctx, asBilling("MSET billing:east:new a billing:west:new b"), true, "OK")
	for _, port := range mirrorPorts {
		cli := fmt.Sprint("redis-cli -p ", port)
		err = errors.Join(
			err,
			d.hasAllKeys(ctx, cli),
			d.eventually(ctx, cli+" MGET billing:east:new billing:west:new", is("a\nb")),
			d.hasAllKeys(ctx, cli),
		)
	}
	out, failed := d.follow(ctx, []string{phononctl + "mirror verify"})
	fmt.Println(out)
	return passed("the mirrors follow the new cluster, and verify", errors.Join(err, failed))
}
