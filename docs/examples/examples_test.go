//go:build unix

package examples

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"phonond/scripts/harness/proctest"
)

// longPage violates the constraint of the table views.
var longPage = "/" + strings.Repeat("x", 64)

// deployment is the examples with their own cluster and database.
type deployment struct {
	t    *testing.T
	node *proctest.Node
	env  []string
	want map[string]int64
}

func (d *deployment) command(args ...string) *exec.Cmd {
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Env, cmd.Stderr = append(os.Environ(), d.env...), os.Stderr
	return cmd
}

func (d *deployment) start(args ...string) *proctest.Process {
	p, err := proctest.StartProcess(d.command(args...))
	check(d.t, err)
	d.t.Cleanup(func() { p.Terminate() })
	return p
}

func (d *deployment) page() string {
	page := fmt.Sprint("/page/", rand.IntN(30))
	d.want[page]++
	return page
}

// click adds clicks to the stream, and waits until a consumer has counted them.
func (d *deployment) click(n int) {
	conn, err := d.node.Dial()
	check(d.t, err)
	defer conn.Close()
	last, err := conn.Must("XADD", "clicks", "*", "page", longPage)
	for ; n > 0 && err == nil; n-- {
		last, err = conn.Must("XADD", "clicks", "*", "page", d.page())
	}
	check(d.t, err)
	until(d.t, func() error {
		position, err := conn.Must("AGG.POSITION", "views", "clicks")
		if err == nil && position.Str != last.Str {
			err = fmt.Errorf("the consumers are at %q, want %q", position.Str, last.Str)
		}
		return err
	})
}

// The totals must be exact, although two consumers read one stream and are killed, and a log is rotated.
func TestExamplesCountEachViewOnce(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c, err := proctest.Start(t.Context(), proctest.Options{Program: node.Program, Dir: dir, Regions: []proctest.Region{{Name: "east", Nodes: 1}}})
	check(t, err)
	t.Cleanup(func() { c.Close() })
	check(t, c.Nodes()[0].AwaitLatestFeatures(t.Context()))
	url, db := newDatabase(t)
	d := &deployment{t, c.Nodes()[0], []string{"NODES=" + c.Nodes()[0].Addr(), "DSN=" + url}, map[string]int64{}}
	check(t, proctest.Run(exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-o", dir, "./consumer", "./counter")))

	consumer := filepath.Join(dir, "consumer")
	killed := []*proctest.Process{d.start(consumer), d.start(consumer)}
	d.click(300)
	for _, p := range killed {
		check(t, p.Kill())
	}
	survivor := d.start(consumer)
	d.click(100)
	check(t, survivor.Kill())
	d.start(consumer) // it stores what a counter leaves, while the dead consumers count as workers

	log := filepath.Join(dir, "access.log")
	count := func(text string) {
		check(t, os.WriteFile(log, []byte(text), 0o600))
		counter := d.command(filepath.Join(dir, "counter"))
		counter.Args = append(counter.Args, log)
		check(t, counter.Run())
	}
	lines := d.page() + "\n" + d.page() + "\n"
	count(lines + "/half-writ")
	check(t, os.WriteFile(log+".1", []byte(lines+d.page()+"\n"), 0o600))
	d.want["/rotated"]++
	count("/rotated\n")
	until(t, func() error {
		if got := totals(t, db); !maps.Equal(got, d.want) {
			return fmt.Errorf("totals = %v\nwant %v", got, d.want)
		}
		return nil
	})

	dead, err := d.node.Call("REF.RECORDS")
	if err != nil || len(dead.Elems) != 1 || dead.Elems[0].Field("key").Str != longPage {
		t.Errorf("got the records %v (%v), want one dead letter", dead, err)
	}
}

func TestLockExamplePrintsItsFencingToken(t *testing.T) {
	t.Parallel()
	cmd := exec.CommandContext(t.Context(), "go", "run", "-buildvcs=false", "./lock")
	cmd.Env, cmd.Stderr = append(os.Environ(), "PHONOND_URL=redis://"+node.Addr()), os.Stderr
	output, err := cmd.Output()
	check(t, err)
	if !regexp.MustCompile(`token is \d{16}\n$`).Match(output) {
		t.Errorf("got %q, want a fencing token", output)
	}
}

func TestMeteringExamplePassesItsOwnTests(t *testing.T) {
	t.Parallel()
	library, err := filepath.Abs("../../client/python")
	check(t, err)
	cmd := exec.CommandContext(t.Context(), "/usr/bin/python3", "-B", "-m", "unittest", "test_app")
	cmd.Dir = "metering"
	cmd.Env = append(os.Environ(), "PYTHONPATH="+library, "PATH="+filepath.Dir(node.Program)+":"+os.Getenv("PATH"))
	check(t, proctest.Run(cmd))
}

func TestPythonExamplesPassLinters(t *testing.T) {
	t.Parallel()
	const examples, metering = "../../docs/examples/python", "../../docs/examples/metering"
	for _, args := range [][]string{
		{"/usr/bin/mypy", examples, metering},
		{"/usr/bin/python3", "-m", "flake8", examples, metering},
	} {
		cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
		cmd.Dir = "../../client/python"
		check(t, proctest.Run(cmd))
	}
}
