//go:build unix

// Package console opens every page of the web console in a real browser, over TLS: on a healthy cluster, with one node
// down, without a quorum, after its return, and as several users. The checks start in browser/check.mjs. With -cost, it
// measures the console's CPU time instead. "make console" runs it.
package console

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"phonond/cluster/shared/pki"
	"phonond/scripts/harness/proctest"
)

const (
	password      = "open sesame"
	guestPassword = "only looking"
)

// Run runs the subcommand "console" with the given command-line arguments.
func Run(ctx context.Context, args []string) error {
	fs := flag.NewFlagSet("console", flag.ContinueOnError)
	pictures := fs.String("pictures", "", "`directory` for screenshots of all pages")
	readme := fs.String("readme", "", "write the README's screenshot to this `file`, and check nothing else")
	short := fs.Bool("short", false, "check each page at one window width only")
	warmup := fs.Duration("warmup", 0, "how long the cluster runs first, to fill its history")
	cost := fs.Bool("cost", false, "measure the CPU time of an open console, and of each page with 100,000 sessions and locks")
	if err := fs.Parse(args); err != nil {
		return err
	}
	if *pictures != "" {
		if err := os.MkdirAll(*pictures, 0o755); err != nil {
			return err
		}
	}
	dir, err := os.MkdirTemp("", "phonond-console-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	mirror, err := proctest.StartRedis(ctx, dir)
	if err != nil {
		return err
	}
	defer mirror.Kill()
	secure, err := certify(dir)
	if err != nil {
		return err
	}
	web := &http.Transport{TLSClientConfig: secure.Clone()}
	options := proctest.Options{
		Regions:  []proctest.Region{{Name: "east", Nodes: 3}, {Name: "west", Nodes: 2}},
		Password: password,
		TLS:      secure,
		Flags: []string{
			"--resp-password=" + password, "--cluster-name=production",
			"--resp-tls-cert=" + filepath.Join(dir, "node.crt"), "--resp-tls-key=" + filepath.Join(dir, "node.key"),
		},
		Config: fmt.Sprintf("mirror:\n  west:\n    addresses: [%q]\n", mirror.Addr),
	}
	return proctest.With(ctx, options, func(c *proctest.Cluster) error {
		console := site{Node: c.Node("east-1"), web: web}
		if *cost {
			return measure(ctx, c, console, *warmup)
		}
		stop, err := startWorkload(ctx, c.Nodes(), *readme == "")
		if err != nil {
			return err
		}
		defer stop()
		proctest.Sleep(ctx, *warmup)
		browse := func(stage string, env ...string) error {
			began := time.Now()
			cmd := exec.CommandContext(ctx, "node", "scripts/lab/e2e/console/browser/check.mjs", stage)
			cmd.Stdout = os.Stdout
			cmd.Stderr = os.Stderr
			cmd.Env = append(os.Environ(), "CONSOLE=https://"+console.HTTP, "RESP="+console.Addr(),
				"CERTIFICATE="+filepath.Join(dir, "node.crt"), "NODE_EXTRA_CA_CERTS="+filepath.Join(dir, "ca.crt"),
				"PASSWORD="+password, "GUEST="+guestPassword,
				"PICTURES="+*pictures, "README="+*readme, fmt.Sprintf("SHORT=%t", *short))
			cmd.Env = append(cmd.Env, env...)
			if err := cmd.Run(); err != nil {
				return fmt.Errorf("browser checks failed in stage %s: %w", stage, err)
			}
			fmt.Printf("%s: ok in %.0f s\n", stage, time.Since(began).Seconds())
			return nil
		}
		if *readme != "" {
			return browse("readme")
		}
		return errors.Join(checkHealthy(ctx, console, secure, browse), checkFailures(ctx, c, browse))
	})
}

// certify writes ca.crt, node.crt and node.key to dir, and returns the configuration of a client that trusts them.
func certify(dir string) (*tls.Config, error) {
	valid := pki.For(365 * 24 * time.Hour)
	ca, _, err := pki.Open(filepath.Join(dir, "ca"), "console test", valid)
	if err != nil {
		return nil, err
	}
	if err := ca.Server(filepath.Join(dir, "node"), []string{"127.0.0.1"}, valid); err != nil {
		return nil, err
	}
	pem, err := os.ReadFile(filepath.Join(dir, "ca.crt"))
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(pem)
	return &tls.Config{RootCAs: roots, ServerName: "127.0.0.1"}, err
}

// browser runs a stage of browser/check.mjs, with further environment variables.
type browser func(stage string, env ...string) error

func checkHealthy(ctx context.Context, console site, secure *tls.Config, browse browser) error {
	if err := errors.Join(addRoles(console.Node), plantSecrets(console.Node)); err != nil {
		return err
	}
	stop, err := startWorkers(ctx, console.Addr(), secure)
	if err != nil {
		return err
	}
	defer stop()
	return errors.Join(checkPermissions(console), browse("healthy"), checkSecrets(console))
}

// checkFailures kills one node, and then the quorum. All nodes but east-3 return.
func checkFailures(ctx context.Context, c *proctest.Cluster, browse browser) error {
	now := func(name string) string { return fmt.Sprint(name, "=", time.Now().UnixMilli()) }
	degraded := now("DEGRADED_AT")
	errs := []error{c.Kill(c.Node("west-2")), browse("degraded")}

	outage := now("OUTAGE_AT")
	errs = append(errs, c.Kill(c.Node("east-2"), c.Node("east-3"), c.Node("west-1")), browse("outage"))

	restarted := now("RESTARTED_AT")
	back := []string{"east-2", "west-1", "west-2"}
	if err := proctest.Parallel(len(back), func(i int) error { return c.Node(back[i]).StartAndWait(ctx) }); err != nil {
		return errors.Join(append(errs, err)...)
	}
	return errors.Join(append(errs, browse("recovered", degraded, outage, restarted))...)
}
