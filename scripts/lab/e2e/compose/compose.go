// Package compose runs the services of compose.yaml, and the Dockerfile's default command, in the real image.
// "make image" runs it. It never contacts Docker.
package compose

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"go.yaml.in/yaml/v3"

	"phonond/scripts/harness/container"
	"phonond/scripts/harness/netns"
	"phonond/scripts/harness/proctest"
)

const (
	composeFile = "scripts/package/compose.yaml"
	// singleNode is the configuration for the Dockerfile's "docker run".
	singleNode = "{node: a, region: here, regions: {here: ['127.0.0.1:7379']}}"
)

type service struct {
	Command, Volumes []string
	Environment      map[string]string
	DependsOn        map[string]any `yaml:"depends_on"` // services that must have exited successfully
}

// project holds the volumes, network and containers of the services.
type project struct {
	Services map[string]service

	dir        string
	image      *container.Image
	network    *netns.Network
	containers map[string]container.Container
	processes  map[string]*proctest.Process
}

// Run runs the subcommand "compose" with the given command-line arguments.
func Run(ctx context.Context, args []string) (err error) {
	fs := flag.NewFlagSet("compose", flag.ContinueOnError)
	archive := fs.String("archive", "", container.ArchiveUsage)
	if err := fs.Parse(args); err != nil {
		return err
	}
	text, err := os.ReadFile(composeFile)
	if err != nil {
		return fmt.Errorf("run this in the root of the repository: %w", err)
	}
	p := &project{containers: map[string]container.Container{}, processes: map[string]*proctest.Process{}}
	if err := yaml.Unmarshal([]byte(os.Expand(string(text), func(string) string { return "a-password" })), p); err != nil {
		return err
	}
	p.dir, err = os.MkdirTemp("", "phonond-compose-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(p.dir)
	p.image, err = container.Build(ctx, container.Dockerfile, *archive, p.path("image"))
	if err != nil {
		return err
	}
	p.network, err = netns.New()
	if err != nil {
		return err
	}
	err = p.run(ctx)
	for name, process := range p.processes {
		process.Kill()
		if err != nil {
			log, _ := os.ReadFile(p.path(name + ".log"))
			err = fmt.Errorf("%w\n--- log of %s\n%s", err, name, log)
		}
	}
	return errors.Join(err, p.network.Close())
}

func (p *project) path(name string) string { return filepath.Join(p.dir, name) }

func (p *project) run(ctx context.Context) error {
	commands, err := container.Documented(composeFile, `compose\.yaml exec `)
	if err != nil {
		return err
	}
	p.Services["single"] = service{Volumes: []string{"phonond:/data", "phonond.yaml:/etc/phonond/phonond.yaml"}}
	commands = append(commands, []string{"single", "phononctl", "status"}, []string{"single", "phonond", "version"})
	hosts := "127.0.0.1 localhost\n"
	for name := range p.Services {
		if err := p.network.Add(name, "br0"); err != nil {
			return err
		}
		ip, err := p.network.Move(name)
		if err != nil {
			return err
		}
		hosts += ip + " " + name + "\n"
	}
	hostsErr := os.WriteFile(p.path("hosts"), []byte(hosts), 0o644)
	configErr := os.WriteFile(p.path("phonond.yaml"), []byte(singleNode), 0o644)
	if err := errors.Join(hostsErr, configErr); err != nil {
		return err
	}
	for name := range p.Services {
		if err := p.start(ctx, name); err != nil {
			return err
		}
	}
	for _, command := range commands {
		name, args := command[0], command[1:]
		if err := proctest.Within(ctx, proctest.Timeout, func() error {
			return proctest.Run(p.containers[name].Command(ctx, args...))
		}); err != nil {
			return err
		}
		fmt.Printf("%s succeeds in %s\n", strings.Join(args, " "), name)
	}
	return nil
}

// start starts a service once, after its dependencies.
func (p *project) start(ctx context.Context, name string) error {
	if p.processes[name] != nil {
		return nil
	}
	s := p.Services[name]
	for dependency := range s.DependsOn {
		if err := p.start(ctx, dependency); err != nil {
			return err
		}
		if code := p.processes[dependency].Code(); code != 0 {
			return fmt.Errorf("%s exited with code %d", dependency, code)
		}
	}
	c := container.Container{
		Image:  p.image,
		Enter:  p.network.Enter(name),
		Mounts: []container.Mount{{Source: p.path("hosts"), Target: "/etc/hosts"}},
	}
	for variable, value := range s.Environment {
		c.Env = append(c.Env, variable+"="+value)
	}
	for _, volume := range s.Volumes {
		volume, readOnly := strings.CutSuffix(volume, ":ro")
		source, target, _ := strings.Cut(volume, ":")
		if _, err := os.Stat(p.path(source)); err != nil { // a new volume is a copy of the image's directory, with its owner
			if err := proctest.Run(exec.CommandContext(ctx, "cp", "-a", filepath.Join(p.image.Root, target), p.path(source))); err != nil {
				return err
			}
		}
		c.Mounts = append(c.Mounts, container.Mount{Source: p.path(source), Target: target, ReadOnly: readOnly})
	}
	process, err := c.Start(s.Command, p.path(name+".log"))
	if err == nil {
		p.containers[name], p.processes[name] = c, process
	}
	return err
}
