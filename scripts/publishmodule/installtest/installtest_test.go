// Package installtest tests that the published module can be installed and imported. "make published" runs it.
package installtest

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/modfile"

	"phonond/cmd/release"
	"phonond/scripts/harness/proctest"
)

// host is a git host name that never resolves. The module names end in .git, because the go command would
// otherwise query the host for the repository's address.
const host = "git.phonond.invalid"

// unoptimized is a build flag that disables compiler optimizations, which would take most of the build time.
const unoptimized = "-gcflags=" + host + "/...=-N -l"

// program is a format string for a Go program that imports the client from the given module.
const program = `package main

import (
	"context"
	"fmt"
	"os"

	"%s/client"
)

func main() {
	c, err := client.New(client.Config{Addrs: os.Args[1:]})
	if err == nil {
		var reply any
		reply, err = c.Do(context.Background(), "PING")
		fmt.Println(reply)
	}
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
}
`

// TestPublishedModuleCanBeInstalledAndImported follows the manual's steps to publish the last commit, and to
// use it on a machine that has only Go and git.
func TestPublishedModuleCanBeInstalledAndImported(t *testing.T) {
	m := newMachine(t)
	const branch = "published/" + host + "-team-phonond.git"
	source, checkout := filepath.Join(m.dir, "host/team/source.git"), filepath.Join(m.dir, "phonond")
	m.run(source, "git", "update-ref", "refs/heads/main", "HEAD")
	m.run("", "git", "init", "-q", "--bare", "--initial-branch=main", filepath.Join(m.dir, "host/team/phonond.git"))
	m.run("", "git", "clone", "-q", source, checkout)

	// Run the commands that "make module" prints.
	output := m.run(checkout, "make", "module", "MODULE="+host+"/team/phonond.git")
	home := m.mkdir("home")
	m.run(home, "go", "mod", "init", "home.invalid")
	commands := 0
	for line := range strings.Lines(output) {
		if !strings.HasPrefix(line, "  ") {
			continue
		}
		command, dir := strings.Fields(line), home
		switch command[1] {
		case "push":
			dir = checkout
		case "install":
			command = slices.Insert(command, 2, unoptimized)
		}
		m.run(dir, command...)
		commands++
	}
	if commands != 3 {
		t.Fatalf("make module must print three commands:\n%s", output)
	}
	commit := m.run(checkout, "git", "rev-parse", branch)
	if version := m.run(home, m.installed("phonond"), "version"); !strings.HasSuffix(version, "+"+commit[:7]+"\n") {
		t.Errorf("the version of commit %s is %s", commit, version)
	}
	m.run(home, "go", "install", unoptimized, host+"/team/phonond.git/cmd/phononctl@latest")
	version := m.run(home, m.installed("phononctl"), "version", "-o", "json")
	if !strings.Contains(version, `"commit": "`+commit[:12]+`"`) {
		t.Errorf("commit %s has another hash in\n%s", commit, version)
	}
	dev, err := proctest.StartDev(m.ctx, m.installed("phonond"), m.dir, "--topology", "a=1")
	if err != nil {
		t.Fatal(err)
	}
	defer dev.Stop()
	addr := dev.Addr(0)

	uses := func(dir, module string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, "main.go"), fmt.Appendf(nil, program, module), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	pings := func(dir string) {
		t.Helper()
		if reply := m.run(dir, "go", "run", ".", addr); reply != "PONG\n" {
			t.Errorf("a program that uses the client: %s", reply)
		}
	}
	uses(home, host+"/team/phonond.git")
	pings(home)

	gomod, err := os.ReadFile("../../../go.mod")
	if err != nil {
		t.Fatal(err)
	}
	name := modfile.ModulePath(gomod)
	for from, at := range map[string]string{"repository": host + "/team/source.git@main", "checkout": "../" + filepath.Base(checkout)} {
		dir := m.mkdir("from-" + from)
		uses(dir, name)
		m.run(dir, "go", "mod", "init", "replaced.invalid")
		m.run(dir, "go", "mod", "edit", "-require", name+"@v0.0.0", "-replace", name+"="+at)
		m.run(dir, "go", "mod", "tidy")
		pings(dir)
	}

	m.run(checkout, "git", "push", "-q", "https://"+host+"/team/phonond.git", branch+":refs/tags/v"+release.Last)
	if latest := m.run(home, "go", "list", "-m", host+"/team/phonond.git@latest"); !strings.HasSuffix(latest, " v"+release.Last+"\n") {
		t.Errorf("the latest version is %s", latest)
	}

	if name == "phonond" { // the manual of a published branch names a real host
		m.checkRanDocumentedCommands()
	}

	// The published branch must pass the same checks as its source.
	m.run(checkout, "git", "switch", "-q", branch)
	if files := m.run(checkout, "gofmt", "-l", "."); files != "" {
		t.Errorf("gofmt would change %s", files)
	}
	m.run(checkout, "go", "list", "-deps", "-test", "./...") // all imports resolve
	m.run(checkout, "go", "test", unoptimized, "./docs/test", "./scripts/boundaries")
}

// machine is an environment without any copy of phonond.
type machine struct {
	t   *testing.T
	ctx context.Context
	dir string
	env []string
	ran []string // the command lines so far
}

func newMachine(t *testing.T) *machine {
	ctx, cancel := context.WithTimeout(t.Context(), 14*time.Minute)
	t.Cleanup(cancel)
	m := &machine{t: t, ctx: ctx, dir: t.TempDir(), env: os.Environ()}
	// Clone with the user's git configuration, which may be needed to read the checkout.
	m.run("", "git", "clone", "-q", "--bare", "../../..", filepath.Join(m.dir, "host/team/source.git"))
	config := filepath.Join(m.dir, "gitconfig")
	err := os.WriteFile(config, fmt.Appendf(nil, `[user]
	name = Publisher
	email = publisher@%[1]s
[url "file://%[2]s/host/"]
	insteadOf = https://%[1]s/
`, host, m.dir), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	have := strings.Split(m.run("", "go", "env", "GOCACHE", "GOMODCACHE", "GOPROXY"), "\n")
	m.env = append(m.env, "HOME="+m.dir,
		// Restrict git to local files. The go command then considers the host insecure.
		"GIT_ALLOW_PROTOCOL=file", "GOINSECURE="+host, "GIT_CONFIG_GLOBAL="+config, "GIT_CONFIG_NOSYSTEM=1", "GIT_CONFIG_COUNT=0",
		"GOENV=off", "GOWORK=off", "GOBIN=", "GOPATH="+filepath.Join(m.dir, "go"), "GOMODCACHE=",
		"GOPRIVATE="+host, "GONOPROXY=", "GONOSUMDB=",
		// Reuse the checkout's verified downloads and, thanks to -trimpath, its build cache.
		"GOPROXY=file://"+filepath.ToSlash(have[1])+"/cache/download,"+have[2], "GOSUMDB=off",
		"GOCACHE="+have[0], "GOFLAGS=-trimpath -modcacherw")
	return m
}

// run runs a command in a directory, and returns what it prints.
func (m *machine) run(dir string, command ...string) string {
	m.t.Helper()
	start := time.Now()
	cmd := exec.CommandContext(m.ctx, command[0], command[1:]...)
	cmd.Dir, cmd.Env = dir, m.env
	var errs strings.Builder
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		m.t.Fatalf("%s: %v\n%s%s", strings.Join(command, " "), err, out, errs.String())
	}
	m.t.Logf("%.1f s: %s", time.Since(start).Seconds(), strings.Join(command, " "))
	m.ran = append(m.ran, strings.Replace(strings.Join(command, " "), " "+unoptimized, "", 1))
	return string(out)
}

// checkRanDocumentedCommands checks that the machine has run the manual's commands that publish or fetch the module.
func (m *machine) checkRanDocumentedCommands() {
	documented := regexp.MustCompile(`(?m)^(make module|go install|go get|go mod) .*`)
	local := strings.NewReplacer("git.example.org/team/phonond", host+"/team/phonond.git", "git.example.org", host)
	for _, page := range []string{"develop/contributing.md", "operate/install.md", "use/go-client.md"} {
		text, err := os.ReadFile("../../../docs/" + page)
		if err != nil {
			m.t.Fatal(err)
		}
		for _, command := range documented.FindAllString(local.Replace(string(text)), -1) {
			if !slices.Contains(m.ran, command) {
				m.t.Errorf("%s has a command that this test has not run: %s", page, command)
			}
		}
	}
}

func (m *machine) mkdir(name string) string {
	m.t.Helper()
	dir := filepath.Join(m.dir, name)
	if err := os.Mkdir(dir, 0o700); err != nil {
		m.t.Fatal(err)
	}
	return dir
}

func (m *machine) installed(program string) string { return filepath.Join(m.dir, "go", "bin", program) }
