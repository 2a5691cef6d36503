//go:build unix

package kubernetes

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"phonond/scripts/harness/kubemanifest"
	"phonond/scripts/harness/proctest"
)

// shim is a fake kubectl. It writes its arguments to descriptor 3, and reads the exit code and escaped output
// from descriptor 4.
const shim = `#!/bin/sh
echo "$*" >&3
read -r code output <&4
printf '%b' "$output"
exit "$code"
`

// kubectl answers the update script's kubectl calls from the state of a statefulSet.
type kubectl struct {
	dir      string // directory of the fake kubectl script
	requests chan string
	replies  *os.File
	rounds   int // how often the script has listed the pods
}

// startScript starts the update script with the shim in its path.
func (k *kubectl) startScript() (*proctest.Process, error) {
	if err := os.WriteFile(filepath.Join(k.dir, "kubectl"), []byte(shim), 0o700); err != nil {
		return nil, err
	}
	requests, sends, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer sends.Close()
	receives, replies, err := os.Pipe()
	if err != nil {
		return nil, errors.Join(err, requests.Close())
	}
	defer receives.Close()
	lines := make(chan string, 1)
	k.requests = lines
	k.replies = replies
	go func() {
		defer requests.Close()
		defer replies.Close()
		for scanner := bufio.NewScanner(requests); scanner.Scan(); {
			lines <- scanner.Text()
		}
	}()
	cmd := exec.Command("sh", filepath.Join(kubemanifest.Dir, "update.sh"))
	cmd.Env = []string{"PATH=" + k.dir + ":" + os.Getenv("PATH")}
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	cmd.ExtraFiles = []*os.File{sends, receives}
	return proctest.StartProcess(cmd)
}

// serve answers a pending call, if any.
func (k *kubectl) serve(s *statefulSet) error {
	select {
	case call := <-k.requests:
		code, output, err := k.answer(s, strings.Fields(call))
		if err == nil {
			_, err = fmt.Fprintln(k.replies, code, strings.ReplaceAll(output, "\n", `\n`))
		}
		return err
	default:
		return nil
	}
}

var fieldPath = regexp.MustCompile(`\{?(\.[\w.-]+)\}?`)

// project replaces the field paths in a kubectl output format with their values.
func project(format string, fields map[string]any) string {
	return fieldPath.ReplaceAllStringFunc(format, func(path string) string {
		return fmt.Sprint(fields[strings.Trim(path, "{}")])
	})
}

func (k *kubectl) answer(s *statefulSet, args []string) (code int, output string, err error) {
	named := func(is func(name string) bool) *pod {
		if i := slices.IndexFunc(s.pods, func(p *pod) bool { return is(p.name) }); i >= 0 {
			return s.pods[i]
		}
		return nil
	}
	call := strings.Join(args, " ")
	if format, ok := strings.CutPrefix(call, "get statefulset "+s.Metadata.Name+" -o jsonpath="); ok {
		return 0, project(format, map[string]any{
			".metadata.namespace":        kubemanifest.Namespace,
			".metadata.generation":       s.revision,
			".status.observedGeneration": s.revision,
			".status.updateRevision":     s.revision,
			".spec.replicas":             len(s.pods),
			".status.updatedReplicas":    s.count(s.updated),
			".status.readyReplicas":      s.count((*pod).available),
		}), nil
	}
	if format, ok := strings.CutPrefix(call, "get pods -l app=phonond --no-headers -o custom-columns="); ok {
		k.rounds++
		for _, p := range s.pods {
			deleted := "<none>"
			if p.terminating != nil {
				deleted = "now"
			}
			output += project(strings.ReplaceAll(format[1:], ",:", " "), map[string]any{
				".metadata.name": p.name,
				".metadata.labels.controller-revision-hash": p.revision,
				".metadata.deletionTimestamp":               deleted,
			}) + "\n"
		}
		return 0, output, nil
	}
	if p := named(func(name string) bool { return strings.HasPrefix(call, "exec "+name+" -- ") }); p != nil {
		return s.exec(p, args[3:])
	}
	if p := named(func(name string) bool {
		return call == "create --raw /api/v1/namespaces/"+kubemanifest.Namespace+"/pods/"+name+"/eviction -f -"
	}); p != nil {
		if s.count(func(other *pod) bool { return other != p && !other.available() }) >= s.MaxUnavailable {
			return 1, "the eviction would violate the disruption budget", nil
		}
		return 0, "", s.deleteForUpdate(p)
	}
	return 0, "", fmt.Errorf("the update script has run a command that is not modelled: kubectl %s", call)
}

// exec runs a command in a pod's container.
func (s *statefulSet) exec(p *pod, args []string) (code int, output string, err error) {
	if p.process == nil {
		return 1, "the container is not running", nil
	}
	out, err := p.container.Command(s.ctx, args...).CombinedOutput()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return exit.ExitCode(), string(out), nil
	}
	return 0, string(out), err
}
