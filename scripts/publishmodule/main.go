// Command publishmodule creates a branch on which phonond's Go module is renamed for publishing: the go command finds
// a module by its name, which must therefore be the address of a repository. "make module" runs it.
//
// It works in a temporary worktree, never changes the checkout or its branch, and only ever appends commits to
// the new branch. The worktree has a detached HEAD, so one left behind by a killed run blocks nothing.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"

	"golang.org/x/mod/module"
)

func main() {
	// SIGPIPE arrives if the output is piped to a process that has exited.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	defer stop()
	if err := run(ctx, ".", strings.Join(os.Args[1:], " "), os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "make module:", err)
		os.Exit(1)
	}
}

// run creates or updates the publishing branch for the module name, in the repository that contains dir.
func run(ctx context.Context, dir, name string, out io.Writer) (err error) {
	if name, err = check(name); err != nil {
		return err
	}
	top, err := repository{ctx: ctx, dir: dir}.git("rev-parse", "--show-toplevel")
	if err != nil {
		return err
	}
	user := repository{ctx: ctx, dir: top}
	shallow, err := user.git("rev-parse", "--is-shallow-repository")
	if err != nil {
		return err
	}
	if shallow == "true" {
		return errors.New("this clone is shallow, so servers would reject the branch: run \"git fetch --unshallow\" first")
	}
	uncommitted, err := user.git("--no-optional-locks", "status", "--porcelain")
	if err != nil {
		return err
	}
	temp, err := os.MkdirTemp("", "phonond-module-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(temp)
	work := repository{ctx: ctx, dir: filepath.Join(temp, "phonond")}
	// Remove the worktree even if ctx is cancelled or "worktree add" was interrupted.
	defer repository{ctx: context.WithoutCancel(ctx), dir: top}.git("worktree", "remove", "--force", "--force", work.dir)
	if _, err := user.git("worktree", "add", "--detach", work.dir, "HEAD"); err != nil {
		return err
	}
	if err := rename(work, name); err != nil {
		return err
	}
	branch := branchFor(name)
	what, err := work.commit(branch, name)
	if err != nil {
		return err
	}

	fmt.Fprintf(out, "On branch %s, the module is called %s.\nThe branch %s.\n", branch, name, what)
	if uncommitted != "" {
		fmt.Fprintf(out, "It does not include the uncommitted changes in your checkout:\n%s\n", uncommitted)
	}
	if at := strings.Index(name+"/", "/internal/"); at >= 0 {
		fmt.Fprintf(out, "Because of \"internal\", Go lets only modules below %s import the client.\n", name[:at])
	}
	fmt.Fprintf(out, `
Push it as the default branch of the published repository:
  git push --no-follow-tags https://%[1]s %[2]s:main
Then this works on any machine:
  go install %[1]s/cmd/phonond@latest
  go get %[1]s/client
The manual explains more, such as how to publish a version.
`, name, branch)
	return nil
}

var (
	// Pasted addresses start with a URL's scheme and user, or use scp syntax:
	// git@git.example.org:team/phonond.git.
	scheme = regexp.MustCompile(`(?i)^(?:https?|ssh|git)://(?:[^/@]*@)?`)
	scp    = regexp.MustCompile(`^[^/@:]+@([^/:]+):`)
	// forms lists, for hosts with special rules, the only repository paths that the go command accepts.
	forms = []string{"github.com/OWNER/NAME", "bitbucket.org/OWNER/NAME", "git.openstack.org/OWNER/NAME", "hub.jazz.net/git/OWNER/NAME", "git.apache.org/NAME.git"}
	// The go command fetches these paths with other version control systems than git.
	otherSystems = regexp.MustCompile(`^chiselapp\.com/|\.(?:bzr|fossil|hg|svn)(?:/|$)`)
)

// check normalizes a module name for go.mod. It returns an error if the go command could not fetch a module of
// that name.
func check(name string) (string, error) {
	name = scheme.ReplaceAllString(strings.TrimSpace(name), "")
	name = strings.TrimRight(scp.ReplaceAllString(name, "$1/"), "/")
	if name == "" {
		return "", errors.New("the name is missing: make module MODULE=" + example)
	}
	form := ""
	for _, f := range forms {
		if host, _, _ := strings.Cut(f, "/"); strings.HasPrefix(name+"/", host+"/") {
			form, name = f, strings.TrimSuffix(name, ".git")+path.Ext(f)
		}
	}
	err := module.CheckPath(name)
	if invalid := new(module.InvalidPathError); errors.As(err, &invalid) {
		err = invalid.Err
	}
	_, version, _ := module.SplitPathVersion(name)
	switch {
	case err != nil:
	case version != "":
		err = fmt.Errorf("the suffix %s would require versions %s.x.y: remove it", version, version[1:])
	case strings.Contains(name+"/", "/vendor/"):
		err = errors.New("a path with the element vendor cannot be imported")
	case form != "" && (strings.Count(name, "/") != strings.Count(form, "/") || strings.Contains(name, "~")):
		err = errors.New("repositories on this host have the form " + form)
	case strings.Contains(name, ".git/"):
		err = errors.New("the address must end after .git")
	case otherSystems.MatchString(name):
		err = errors.New("the go command does not use git to get a module of this name")
	default:
		return name, nil
	}
	return "", fmt.Errorf("invalid module name %q: %w\nIt must be the address of the repository, such as %s", name, err, example)
}

// branchFor returns the publishing branch for a module name, replacing sequences that git forbids in branch
// names.
func branchFor(name string) string {
	return "published/" + strings.NewReplacer("/~", "-", "/", "-", "~", "-", "..", "--", ".lock", "-lock").Replace(name)
}

// subject returns the subject line of generated commits. They also record their tree hash in a trailer, which
// reveals whether one was amended.
func subject(name string) string { return "go.mod: call the module " + name }

// commit commits the worktree to the branch, on top of the last generated commit, and merges any commits that
// others have added to the branch since. It returns the branch's new state as a phrase for the user.
func (r repository) commit(branch, name string) (string, error) {
	if _, err := r.git("add", "--all"); err != nil {
		return "", err
	}
	tree, err := r.git("write-tree")
	if err != nil {
		return "", err
	}
	source, err := r.git("log", "-1", "--format=%h (%s)")
	if err != nil {
		return "", err
	}
	add := func(parents ...string) (string, error) {
		why := "Go finds a published module by its name, which has to be the address of the\n" +
			"repository. \"make module\" has made this commit from " + strings.Fields(source)[0] + "."
		return r.git(append([]string{"commit-tree", tree, "-m", subject(name), "-m", why, "-m", "Tree: " + tree}, parents...)...)
	}
	// update moves the branch if it still points to old. An empty old means that the branch must not exist.
	update := func(commit, old string) error {
		_, err := r.git("update-ref", "-m", "make module", "refs/heads/"+branch, commit, old)
		return err
	}
	found, err := r.git("for-each-ref", "--format=%(objectname) %(worktreepath)", "refs/heads/"+branch)
	if err != nil {
		return "", err
	}
	old, user, _ := strings.Cut(found, " ")
	if old == "" {
		made, err := add("-p", "HEAD")
		if err == nil {
			err = update(made, "")
		}
		return "was created from " + source, err
	}

	last, err := r.last(branch, name)
	if err != nil {
		return "", err
	}
	_, newer := r.git("merge-base", "--is-ancestor", "HEAD", last)
	if had, err := r.git("rev-parse", last+"^{tree}"); err == nil && had == tree && newer == nil {
		return "is up to date with " + source, nil
	}
	if user != "" {
		return "", fmt.Errorf("branch %s is checked out in %s: switch to another branch there, then run make module again", branch, user)
	}
	made, err := add("-p", last, "-p", "HEAD")
	if err != nil {
		return "", err
	}
	if _, err := r.git("checkout", "--force", "--detach", old); err != nil {
		return "", err
	}
	if _, err := r.git("merge", "--ff", "--no-edit", made); err != nil {
		return "", fmt.Errorf("%w\nBranch %s is unchanged: it has commits that conflict with %s. Merge them yourself, then run make module again:\n"+
			"  git switch %s\n  git merge %s", err, branch, source, branch, made)
	}
	return "was updated from " + source, update("HEAD", old)
}

// last returns the newest generated commit on the branch for the module name.
func (r repository) last(branch, name string) (string, error) {
	log, err := r.git("log", "--topo-order", "--format=%H %T %(trailers:key=Tree,valueonly,separator=%x2C) %s", branch)
	if err != nil {
		return "", err
	}
	for line := range strings.Lines(log) {
		if f := strings.SplitN(strings.TrimSpace(line), " ", 4); len(f) == 4 && f[1] == f[2] && f[3] == subject(name) {
			return f[0], nil
		}
	}
	return "", fmt.Errorf("branch %s was not created by make module, or its commit was amended. It is unchanged; rename it, then run make module again:\n"+
		"  git branch -m %s mine", branch, branch)
}

// repository is a git working tree.
type repository struct {
	ctx context.Context
	dir string
}

// git runs a git command without the user's hooks and colors, and returns its output.
func (r repository) git(args ...string) (string, error) {
	cmd := exec.CommandContext(r.ctx, "git", append([]string{"-c", "core.hooksPath=/dev/null", "-c", "color.ui=false"}, args...)...)
	cmd.Dir = r.dir
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // lets git remove its lock files
	// When run from a git hook, these variables point to the user's checkout.
	for _, v := range os.Environ() {
		if name, _, _ := strings.Cut(v, "="); name != "GIT_DIR" && name != "GIT_WORK_TREE" && name != "GIT_INDEX_FILE" {
			cmd.Env = append(cmd.Env, v)
		}
	}
	var out, errs bytes.Buffer
	cmd.Stdout = &out
	cmd.Stderr = &errs
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("git %s: %w\n%s", args[0], err, strings.TrimSpace(errs.String()+out.String()))
	}
	return strings.TrimRight(out.String(), "\n\x00"), nil
}
