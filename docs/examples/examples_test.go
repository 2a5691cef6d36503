//go:build unix

package examples

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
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

// The totals must be exact, although two consumers read one stream and are killed, and a file is read twice.
func TestExamplesCountEachViewOnce(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c, err := proctest.Start(t.Context(), proctest.Options{Program: node.Program, Dir: dir, Regions: []proctest.Region{{Name: "east", Nodes: 1}}})
	check(t, err)
	t.Cleanup(func() { c.Close() })
	check(t, c.Nodes()[0].AwaitLatestFeatures(t.Context()))
	url, db := newDatabase(t)
	library, err := filepath.Abs("../../client/python")
	check(t, err)
	d := &deployment{t, c.Nodes()[0], []string{"NODES=" + c.Nodes()[0].Addr(), "DSN=" + url, "PYTHONPATH=" + library, "PYTHONDONTWRITEBYTECODE=1"}, map[string]int64{}}
	check(t, proctest.Run(exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-o", dir, "./consumer", "./counter")))

	addr, err := proctest.FreeAddr()
	check(t, err)
	web := d.start("/usr/bin/python3", "-m", "gunicorn", "--chdir", "python", "--workers", "2", "--bind", addr, "web")
	consumer := filepath.Join(dir, "consumer")
	killed := []*proctest.Process{d.start(consumer), d.start(consumer)}
	d.click(300)
	for _, p := range killed {
		check(t, p.Kill())
	}
	survivor := d.start(consumer)
	d.click(100)
	check(t, survivor.Kill())

	log := ""
	for range 2 {
		log += d.page() + "\n" + d.page() + "\n"
		counter := d.command(filepath.Join(dir, "counter"))
		counter.Stdin = strings.NewReader(log + "/half-writ")
		check(t, counter.Run())
	}
	for range 20 {
		reply, err := http.Get("http://" + addr + d.page())
		check(t, err)
		reply.Body.Close()
	}
	until(t, func() error {
		if got := totals(t, db); !maps.Equal(got, d.want) {
			return fmt.Errorf("totals = %v\nwant %v", got, d.want)
		}
		return nil
	})
	check(t, web.Terminate())
	<-web.Done()

	dead, err := d.node.Call("REF.RECORDS")
	if err != nil || len(dead.Elems) != 1 || dead.Elems[0].Field("key").Str != longPage {
		t.Errorf("got the records %v (%v), want one dead letter", dead, err)
	}
}

func TestPythonExamplesPassLinters(t *testing.T) {
	t.Parallel()
	const examples = "../../docs/examples/python"
	for _, args := range [][]string{
		{"/usr/bin/mypy", examples},
		{"/usr/bin/python3", "-m", "flake8", examples},
	} {
		cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
		cmd.Dir = "../../client/python"
		check(t, proctest.Run(cmd))
	}
}
