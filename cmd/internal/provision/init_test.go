package provision

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"phonond/cluster/config"
	"phonond/scripts/harness/testtune"
)

const fourNodes = "--cluster prod east=a.example.com,b.example.com west=c.example.com,10.0.0.4:6380"

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// tree returns the contents of the files below a directory, by their relative paths.
func tree(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	err := fs.WalkDir(os.DirFS(dir), ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		data, err := os.ReadFile(filepath.Join(dir, path))
		files[path] = string(data)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func runInit(dir, args string) (code int, output string) {
	var out strings.Builder
	return execute(InitCommand(nil), append(strings.Fields(args), "--dir", dir), &out), out.String()
}

// mustInit runs init, and returns the files of the directory.
func mustInit(t *testing.T, dir, args string) map[string]string {
	t.Helper()
	if code, out := runInit(dir, args); code != 0 {
		t.Fatalf("init %s: exit code %d, %s", args, code, out)
	}
	return tree(t, dir)
}

// load returns the configuration of a node.
func load(t *testing.T, dir, id string) *config.Config {
	t.Helper()
	dir = filepath.Join(dir, "nodes", id)
	path := filepath.Join(testtune.MemoryDir(t), configFile)
	write(t, path, strings.ReplaceAll(tree(t, dir)[configFile], installDir, dir))
	c, err := config.Load([]string{"--config", path}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestInitWritesNodeAndClientDirectories(t *testing.T) {
	dir := filepath.Join(testtune.MemoryDir(t), "new")
	files := mustInit(t, dir, fourNodes+" --set max-memory=2Gi")
	c := load(t, dir, "10-0-0-4")
	if c.Region != "west" || c.Cluster.Name != "prod" || c.ClusterAddr() != "10.0.0.4:7379" ||
		c.RESPAddr() != "10.0.0.4:6380" || c.MaxMemory != 2<<30 ||
		!slices.Equal(c.Regions[0].Hosts, []string{"a.example.com:7379", "b.example.com:7379"}) ||
		c.RESP.Password.Reveal()+"\n" != files["password"] {
		t.Errorf("%+v", c)
	}
	for sub, want := range map[string]string{
		"nodes/a": "backup.conf clients-ca.crt cluster-ca.crt gossip.keys node.crt node.key password " +
			"phononctl.conf phonond.yaml resp.crt resp.key secrets.json",
		"clients/client": "client.crt client.key clients-ca.crt hosts.json password phononctl.conf",
	} {
		if got := strings.Join(slices.Sorted(maps.Keys(tree(t, filepath.Join(dir, sub)))), " "); got != want {
			t.Errorf("%s has %s, want %s", sub, got, want)
		}
	}
	for _, path := range append(slices.Collect(maps.Keys(files)), ".", "nodes/a") {
		if info, err := os.Stat(filepath.Join(dir, path)); err != nil ||
			info.Mode()&0o077 != 0 && !strings.HasSuffix(path, ".crt") {
			t.Errorf("others can read %s: %v", path, err)
		}
	}
	got, want := files["nodes/10-0-0-4/"+ctlFile], "addr=127.0.0.1:6380,a.example.com:6379,"
	if !strings.HasPrefix(got, want) {
		t.Errorf("%s has %q, want %q first", ctlFile, got, want)
	}
	if nodes, err := parseNodes(files["clients/client/"+hostsFile]); err != nil || len(nodes) != 4 ||
		nodes[3].clientAddr() != "10.0.0.4:6380" {
		t.Errorf("%s has %v, %v", hostsFile, nodes, err)
	}
}

// The plan file cluster.json must keep its version 1 format, and must be all that a later init needs.
func TestInitTurnsSentinelOnAndPrintsItsAddresses(t *testing.T) {
	dir := testtune.MemoryDir(t)
	if code, out := runInit(dir, fourNodes); code != 0 ||
		!strings.Contains(out, "master name mymaster at a.example.com:26379, b.example.com:26379, ") {
		t.Errorf("exit code %d, %s", code, out)
	}
	if got := load(t, dir, "a").SentinelAddr(); got != "a.example.com:26379" {
		t.Errorf("SentinelAddr = %q", got)
	}
	if code, out := runInit(dir, "--set sentinel.listen=off"); code != 0 || strings.Contains(out, "master name") ||
		load(t, dir, "a").SentinelAddr() != "" {
		t.Errorf("with Sentinel off: exit code %d, %s", code, out)
	}
}

func TestInitTurnsCloseOnOutageOnOnlyForNewClusters(t *testing.T) {
	fresh, older := testtune.MemoryDir(t), testtune.MemoryDir(t)
	mustInit(t, fresh, fourNodes)
	write(t, filepath.Join(older, planFile), tree(t, "testdata")["cluster-v1.json"])
	mustInit(t, older, "")
	if a, b := load(t, fresh, "a").RESP.CloseOnOutage, load(t, older, "a").RESP.CloseOnOutage; !a || b {
		t.Errorf("resp.close_on_outage is %v in a new cluster, and %v in an older one", a, b)
	}
}

func TestInitPlanFileMatchesVersion1Format(t *testing.T) {
	golden := tree(t, "testdata")
	files := mustInit(t, testtune.MemoryDir(t),
		fourNodes+" west/e=e.internal,redis.example.com --days 90 --clients billing --set max_memory=4gb "+
			"--set sentinel.listen= --set resp.close_on_outage= --set backup.enabled=")
	if files[planFile] != golden["cluster-v1.json"] {
		t.Errorf("%s is\n%s", planFile, files[planFile])
	}
	dir := testtune.MemoryDir(t)
	write(t, filepath.Join(dir, planFile), golden["cluster-v1.json"])
	write(t, filepath.Join(dir, "nodes/e", configFile), golden["phonond-v1.yaml"])
	again := mustInit(t, dir, "")
	if again[planFile] != golden["cluster-v1.json"] || again["nodes/e/"+configFile] != golden["phonond-v1.yaml"] ||
		again["clients/billing/client.crt"] == "" {
		t.Errorf("after a run without arguments:\n%s\n%s", again[planFile], again["nodes/e/"+configFile])
	}
	if text, ok := again["nodes/e/backup.conf"]; ok {
		t.Errorf("a renewal has changed the backups of an older cluster:\n%s", text)
	}
	write(t, filepath.Join(dir, planFile), `{"version": 2, "more": 1}`)
	if code, out := runInit(dir, ""); code != 1 || !strings.Contains(out, "has version 2") {
		t.Errorf("a later version: exit code %d, %s", code, out)
	}
}

func TestInitRerunRenewsCertificatesAndChangesNodes(t *testing.T) {
	dir := testtune.MemoryDir(t)
	first := mustInit(t, dir, fourNodes)
	for _, args := range []string{"", fourNodes} {
		again := mustInit(t, dir, args)
		for path, text := range again {
			name := strings.TrimSuffix(filepath.Base(path), filepath.Ext(path))
			if renewed := slices.Contains([]string{"node", "resp", "client"}, name); renewed == (text == first[path]) {
				t.Errorf("init %s: %s has changed: %v", args, path, !renewed)
			}
		}
		if len(again) != len(first) {
			t.Errorf("init %s: %d files, before %d", args, len(again), len(first))
		}
	}
	write(t, filepath.Join(dir, extraDir, "users.acl"), "user app on >a +@all ~*\n")
	files := mustInit(t, dir,
		"east=a.other.example.com --remove a --remove b --set resp.users_file=/etc/phonond/users.acl "+
			"--set resp.tls.client_ca=/etc/phonond/clients-ca.crt")
	c := load(t, dir, "c")
	if !slices.Equal(c.Regions.Names(), []string{"east", "west"}) ||
		!slices.Equal(c.Regions[0].Hosts, []string{"a.other.example.com:7379"}) || len(c.RESP.Users()) != 1 {
		t.Errorf("regions %v, users %v", c.Regions, c.RESP.Users())
	}
	if files["nodes/a/node.key"] != "" || files["nodes/a.other.example.com/password"] != first["password"] ||
		files["nodes/c/client.key"] == "" || !strings.Contains(files["nodes/c/"+ctlFile], "cert=client.crt") {
		t.Errorf("the files are %v", slices.Sorted(maps.Keys(files)))
	}
	for _, tt := range [][2]string{
		{
			"west/c=new.example.com",
			"Node c moves from c.example.com:6379 to new.example.com:6379. Only it needs its new files: " +
				"the other nodes learn the address.\nThe certificate of node c keeps the hosts c.example.com",
		},
		{"north=n1", "phononctl region add north"},
		{"north=n1 west=10.0.0.4", "keep their order: east, west, north"},
	} {
		if code, out := runInit(dir, tt[0]); code != 0 || !strings.Contains(out, tt[1]) {
			t.Errorf("init %s: exit code %d, %s; want %q", tt[0], code, out, tt[1])
		}
	}
}

func TestFailedInitChangesNoFiles(t *testing.T) {
	dir := testtune.MemoryDir(t)
	before := mustInit(t, dir, fourNodes)
	refused := func(args, want string) {
		t.Helper()
		if code, out := runInit(dir, args); code == 0 || !strings.Contains(out, want) || !maps.Equal(tree(t, dir), before) {
			t.Errorf("init %s: exit code %d, %s; want %q and the same files", args, code, out, want)
		}
	}
	for args, want := range map[string]string{
		"--cluster test":                        "certificates of the cluster prod",
		"west=a.example.com":                    "cannot change its region",
		"east=e,e":                              "e is listed twice",
		"east/e=a.example.com":                  "a.example.com is listed twice",
		"east=localhost":                        "other nodes cannot reach localhost",
		"east=e:7379":                           "is taken by resp.listen",
		"east=e --set max_memory=much":          `"much" is not a size`,
		"--set survival_goal=region --remove a": "add 1 in east",
		"--set resp.password=hunter2":           "resp.password is managed by init",
		"--set memory=1gb":                      "no setting memory",
		"--remove z":                            "no node z",
		"--days 4000":                           "--days must be",
		"--clients ../x":                        "is not a name",
		"--set resp.users_file=/no/acl":         "/no/acl",
	} {
		refused(args, want)
	}
	s, err := stage(dir)
	if err != nil {
		t.Fatal(err)
	}
	refused("", "another phonond")
	if err := s.close(); err != nil {
		t.Fatal(err)
	}
	before["nodes/b/"+configFile] += "max_memory: 1gb\n"
	write(t, filepath.Join(dir, "nodes/b", configFile), before["nodes/b/"+configFile])
	refused("", "has been edited")
	mustInit(t, dir, "--force")

	fresh := filepath.Join(testtune.MemoryDir(t), "new")
	if code, out := runInit(fresh, ""); code != 2 || exists(fresh) {
		t.Errorf("without nodes: exit code %d, %s, directory made: %v", code, out, exists(fresh))
	}
}

// The test simulates a run killed after moving the old directories aside but before moving the new ones in.
func TestInitRecoversFromCrashWhileReplacingFiles(t *testing.T) {
	dir := testtune.MemoryDir(t)
	mustInit(t, dir, fourNodes)
	write(t, filepath.Join(dir, "nodes/a/notes"), "mine")
	before := tree(t, dir)
	write(t, filepath.Join(dir, ".staging/nodes/a/node.key"), "half")
	write(t, filepath.Join(dir, replacedPrefix+"clients/client/password"), "old")
	if err := os.Rename(filepath.Join(dir, "nodes"), filepath.Join(dir, replacedPrefix+"nodes")); err != nil {
		t.Fatal(err)
	}
	if after := mustInit(t, dir, ""); len(after) != len(before) || after["nodes/a/notes"] != "mine" ||
		after["nodes/a/password"] != before["password"] {
		t.Errorf("the files are %v", slices.Sorted(maps.Keys(after)))
	}
}

func TestInitReusesFilesFromCertCommand(t *testing.T) {
	dir := testtune.MemoryDir(t)
	var out strings.Builder
	args := []string{"--dir", dir, "--cluster", "prod", "east/a=a.example.com,redis.example.com"}
	if execute(CertCommand(), args, &out) != 0 {
		t.Fatal(out.String())
	}
	before := tree(t, dir)
	after := mustInit(t, dir, "east=a.example.com")
	cert, err := readCertificate(filepath.Join(dir, "nodes/a/resp.crt"))
	if err != nil || cert.VerifyHostname("redis.example.com") != nil || load(t, dir, "a").Cluster.Name != "prod" {
		t.Errorf("the certificate is for %v: %v", cert.DNSNames, err)
	}
	for _, name := range sharedFiles {
		if after[name] != before[name] {
			t.Errorf("%s has changed", name)
		}
	}
}

func TestFirstInitReportsOrderOfRegions(t *testing.T) {
	if code, out := runInit(testtune.MemoryDir(t), "west=a east=b"); code != 0 || !strings.Contains(out, "in the order west, east") {
		t.Errorf("exit code %d, %s", code, out)
	}
}

func TestInitWarnsOfSwappedHost(t *testing.T) {
	for _, tt := range []struct{ args, advice string }{
		{"east=a,b,new west=d", "east/c=new --remove new"},
		{"east=a,b,new:6400", "east/c=new:6400 --remove new"},
		{"east=a,b,c west=new", "west/d=new --remove new"},
		{args: "east=new"},
		{args: "west=new"},
		{args: "east=a,new"},
		{args: "east=a,b,c,new"},
		{args: "east=a,b east/c=new"},
		{args: "east=a,b,new --remove c"},
	} {
		dir := testtune.MemoryDir(t)
		mustInit(t, dir, "east=a,b,c west=d")
		code, out := runInit(dir, tt.args)
		warned := strings.Contains(out, "is not listed")
		if code != 0 || warned != (tt.advice != "") || !strings.Contains(out, tt.advice) {
			t.Errorf("init %s: exit code %d, %s; want the advice %q", tt.args, code, out, tt.advice)
		}
		if tt.advice == "" {
			continue
		}
		code, out = runInit(dir, tt.advice)
		if code != 0 || strings.Count(out, "(renewed)") != 4 || !strings.Contains(out, "for new in") {
			t.Errorf("init %s: exit code %d, %s; want four nodes, one on the new host", tt.advice, code, out)
		}
	}
}

func TestInitChoosesTheGoalAndSaysWhatTheLossOfARegionCosts(t *testing.T) {
	for _, tt := range []struct{ args, goal, says string }{
		{"east=a,b,c", "node", "east: all data is gone"},
		{"east=a,b west=c,d", "node", "east: keys are unavailable until \"phononctl recover\", which can lose writes"},
		{"east=a,b west=c,d", "node", "With --set survival_goal=region"},
		{"east=a,b west=c,d --set survival_goal=Region", "region", "east or west: keys are unavailable"},
		{"east=a,b west=c,d north=e", "region", "east or north or west: all keys stay available"},
		{"east=a,b west=c,d north=e,f --set witness_regions=north", "region", "With --set survival_goal=node"},
		{"east=a,b west=c,d north=e --set survival_goal=node", "node", "With the survival goal node"},
		{"east=a,b west=c,d north=e,f", "node", "north or west: all keys stay available"},
		{"east=a,b west=c north=e", "node", "With the survival goal node"},
	} {
		dir := testtune.MemoryDir(t)
		code, out := runInit(dir, tt.args)
		if code != 0 || !strings.Contains(out, tt.says) || load(t, dir, "a").SurvivalGoal != tt.goal {
			t.Errorf("init %s: exit code %d, %s; want the goal %s and %q", tt.args, code, out, tt.goal, tt.says)
		}
	}

	dir := testtune.MemoryDir(t)
	mustInit(t, dir, "east=a,b west=c,d")
	mustInit(t, dir, "north=e")
	if goal := load(t, dir, "a").SurvivalGoal; goal != "node" {
		t.Errorf("a later run has changed the goal to %s, although the cluster may be running", goal)
	}
}

func TestInitRefusesAPatternAsARuleOnlyForANewCluster(t *testing.T) {
	dir := t.TempDir()
	const rule = " --set placement_rules=eu:*=west"
	if code, out := runInit(dir, fourNodes+rule); code == 0 || !strings.Contains(out, `write "eu:"`) {
		t.Errorf("a new cluster: exit code %d\n%s", code, out)
	}
	for _, args := range []string{fourNodes, rule} {
		if code, out := runInit(dir, args); code != 0 {
			t.Errorf("%s: exit code %d\n%s", args, code, out)
		}
	}
}
