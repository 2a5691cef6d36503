package clients

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"phonond/scripts/harness/proctest"
)

const offSuite = "machines off"

// arqLibrary is left out by -short, which does not install it.
var arqLibrary = workerLibrary{
	name:        "arq",
	interpreter: arqPython,
	program:     "python/outagejobs.py",
	args:        []string{"arq"},
}

// offScenario is a cluster, and the machines in it that go off. The primary region keeps its leader and its quorum.
// SIGSTOP stands in for the loss of power: unlike a killed node, a frozen one does not refuse connections.
type offScenario struct {
	name    string
	regions []proctest.Region
	config  string
	region  string // the region that goes off; if empty, one follower does
	long    bool   // whether -short leaves it out
}

var offScenarios = []offScenario{
	{name: "a follower", regions: []proctest.Region{{Name: first, Nodes: 3}}},
	{
		name:    "a region of 2+2+1",
		regions: []proctest.Region{{Name: first, Nodes: 2}, {Name: second, Nodes: 2}, {Name: "third", Nodes: 1}},
		config:  "survival_goal: region\n",
		region:  second,
	},
	{
		name:    "the smaller of two regions",
		regions: []proctest.Region{{Name: first, Nodes: 3}, {Name: second, Nodes: 1}},
		region:  second,
		long:    true,
	},
}

// machinesOff checks that silent nodes stop no program that is connected to another node: workers and Socket.IO
// servers go on, and new ones start, both before and after the cluster has noticed.
func machinesOff(ctx context.Context, r *report) error {
	for _, s := range offScenarios {
		if s.long && r.short {
			continue
		}
		o := proctest.Options{Program: r.program, Regions: s.regions, Config: s.config}
		err := proctest.With(ctx, o, func(c *proctest.Cluster) error {
			here := *r
			here.client += ", " + s.name
			return s.run(ctx, &here, c)
		})
		if err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	return nil
}

func (s offScenario) run(ctx context.Context, r *report, c *proctest.Cluster) error {
	leader, err := c.Nodes()[0].Leader(ctx, first, nil)
	if err != nil {
		return err
	}
	off := c.Others(leader)[:1]
	if s.region != "" {
		off = slices.DeleteFunc(c.Others(leader), func(n *proctest.Node) bool { return n.Region != s.region })
	}
	followers := slices.DeleteFunc(c.Others(leader), func(n *proctest.Node) bool { return slices.Contains(off, n) })
	r.nodes = []string{followers[0].RESP, leader.RESP}

	app, err := startApplication(ctx, r)
	if err != nil {
		return err
	}
	defer app.end()
	if err := app.grow(ctx, "before"); err != nil {
		return err
	}
	for _, n := range off {
		if err := n.Signal(syscall.SIGSTOP); err != nil {
			return err
		}
	}
	frozen := time.Now()
	if err := app.grow(ctx, "at-once"); err != nil {
		return err
	}
	r.ok(fmt.Sprintf("workers and Socket.IO servers go on, and new ones start at once (%.0f s)",
		time.Since(frozen).Seconds()))
	statuses := []string{"dead"}
	if r.short { // gossip takes most of a minute to give up on another region
		statuses = append(statuses, "suspect")
	}
	if err := awaitStatus(ctx, leader, off, statuses); err != nil {
		return err
	}
	if err := app.grow(ctx, "later"); err != nil {
		return err
	}
	r.ok(fmt.Sprintf("they go on, and more start, once the cluster has noticed (%.0f s)",
		time.Since(frozen).Seconds()))
	if r.short {
		return app.checkRunning()
	}
	err = jobQueues(ctx, r)
	return errors.Join(err, app.checkRunning())
}

// awaitStatus waits until the observer reports one of the wanted statuses for each of the nodes.
func awaitStatus(ctx context.Context, observer *proctest.Node, nodes []*proctest.Node, want []string) error {
	return proctest.Within(ctx, proctest.Timeout, func() error {
		members, err := observer.Call("PHONON.MEMBERS")
		if err != nil {
			return err
		}
		status := map[string]string{}
		for _, m := range members.Elems {
			status[m.Field("id").Str] = m.Field("status").Str
		}
		for _, n := range nodes {
			if !slices.Contains(want, status[n.ID]) {
				return fmt.Errorf("%s is %q, want one of %q", n.ID, status[n.ID], want)
			}
		}
		return nil
	})
}

// application is a growing set of workers and Socket.IO servers.
type application struct {
	broker      broker
	socketIO    queueWorker
	generations []generation
}

// generation is a worker of each library, started together.
type generation struct {
	broker  broker
	workers []queueWorker
}

func startApplication(ctx context.Context, r *report) (*application, error) {
	a := &application{broker: broker{programs: r.programs, addr: r.node(), libraries: workerLibraries}}
	if !r.short {
		a.broker.libraries = append(slices.Clone(workerLibraries), arqLibrary)
	}
	path := filepath.Join(r.programs, "node/socketiooff.mjs")
	s, err := startSubprocess(exec.CommandContext(ctx, "node", path, r.node(), r.other()))
	a.socketIO = queueWorker{subprocess: s, name: "Socket.IO"}
	return a, err
}

// grow starts more workers and Socket.IO servers, and waits until both they and the older ones have done some work.
func (a *application) grow(ctx context.Context, job string) error {
	if err := a.socketIO.typeLine(job); err != nil {
		return a.socketIO.failure("has exited")
	}
	b := a.broker
	b.firstDB = 1 + len(a.generations)*len(b.libraries) // database 0 is for [jobQueues]
	workers, err := b.startWorkers(ctx)
	a.generations = append(a.generations, generation{broker: b, workers: workers})
	if err != nil {
		return err
	}
	// The newest come first, so that few other processes delay their start.
	for _, g := range slices.Backward(a.generations) {
		err = errors.Join(err, g.broker.runJob(ctx, g.workers, job))
	}
	ctx, cancel := context.WithTimeout(ctx, nextJobTimeout)
	defer cancel()
	return errors.Join(err, a.socketIO.awaitJob(ctx, job))
}

func (a *application) processes() []queueWorker {
	all := []queueWorker{a.socketIO}
	for _, g := range a.generations {
		all = append(all, g.workers...)
	}
	return all
}

// checkRunning returns an error for each process that has exited.
func (a *application) checkRunning() (err error) {
	for _, p := range a.processes() {
		select {
		case <-p.process.Done():
			err = errors.Join(err, p.failure("has exited"))
		default:
		}
	}
	return err
}

func (a *application) end() {
	for _, p := range a.processes() {
		p.end()
	}
}
