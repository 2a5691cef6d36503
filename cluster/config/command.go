package config

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"
	"time"

	"phonond/cluster/shared/cli"
)

var commandHelp = cli.Page{
	Usage: []string{"phonond config check --config FILE [flags]"},
	About: "Check a node's configuration, certificates and data directory, and report all errors. It starts " +
		"nothing. The exit code is 1 if the node would not start.\n" +
		`It reads the file, PHONOND_ variables and flags as "phonond server" would; "phonond server --help" lists ` +
		`the flags.`,
	Sections: []cli.Section{{Title: "Flags", Items: []cli.Item{configFlag}}},
	Examples: []cli.Example{
		{
			Comment: "Check a file before you restart the node",
			Command: "phonond config check --config /etc/phonond/phonond.yaml",
		},
	},
}

// DataCheck compares a configuration with its data directory. It returns a warning for each setting that the
// existing cluster ignores, and an error if the node would not start.
type DataCheck func(*Config) (ignored []string, err error)

// Command runs "phonond config" and returns the exit code: 0 for a valid configuration, 1 for an invalid one, 2
// for a usage error.
func Command(args, environ []string, stdout, stderr io.Writer, existing DataCheck) int {
	switch {
	case len(args) > 0 && args[0] == "check":
		args = args[1:]
	case len(args) == 0 || !slices.Contains([]string{"--help", "-help", "-h"}, args[0]):
		fmt.Fprint(stderr, commandHelp)
		return 2
	}

	c, warnings, err := loadAndCheck(args, environ, existing)
	if errors.Is(err, flag.ErrHelp) {
		fmt.Fprint(stdout, commandHelp)
		return 0
	}
	if err != nil {
		fmt.Fprintln(stderr, err)
		return 1
	}

	for _, w := range warnings {
		fmt.Fprintln(stderr, "warning:", w)
	}
	if c.RESP.TrustedListen != "" {
		fmt.Fprintln(stdout, c.RESP.describeTrusted())
	}
	fmt.Fprintln(stdout, "OK")
	return 0
}

// Check is like [Load], but also validates the certificates and, unless existing is nil, the data directory.
func Check(args, environ []string, existing DataCheck) (warnings []string, err error) {
	_, warnings, err = loadAndCheck(args, environ, existing)
	return warnings, err
}

func loadAndCheck(args, environ []string, existing DataCheck) (c *Config, warnings []string, err error) {
	c, err = Load(args, environ)
	// With invalid settings, a valid certificate could appear to belong to another node.
	if c != nil && c.Validate() == nil {
		var found Problems
		errors.As(err, &found)
		err = append(found, c.checkFiles()...).errOrNil()
	}
	var ignored []string
	if err == nil && existing != nil {
		ignored, err = existing(c)
	}
	if err != nil {
		return nil, nil, err
	}
	return c, slices.Concat(c.Warnings(), c.topologyWarnings(), c.expiryWarnings(time.Now()), ignored), nil
}

// checkFiles checks the certificates and keys by loading them.
func (c *Config) checkFiles() (problems Problems) {
	if _, err := c.ClusterTLS(); err != nil {
		problems = append(problems, Problem{Text: err.Error()})
	}
	if conf, err := c.RESPTLS(); err != nil {
		problems = append(problems, Problem{Text: err.Error()})
	} else if conf != nil && time.Now().After(conf.Certificates[0].Leaf.NotAfter) {
		// A node starts even with an expired certificate, because some clients do not check expiry.
		problems = append(problems, Problem{
			Key:  "resp.tls.cert",
			Text: "it " + EndsSoon(conf.Certificates[0].Leaf, time.Now()),
		})
	}
	if _, _, err := c.OwnMirror(); err != nil {
		problems = append(problems, Problem{Text: err.Error()})
	}
	return problems
}

// expiryWarnings returns a warning for each certificate that expires soon. The files must have passed
// checkFiles.
func (c *Config) expiryWarnings(now time.Time) (warnings []string) {
	nodes, _ := c.ClusterTLS()
	clients, _ := c.RESPTLS()
	_, mirror, _ := c.OwnMirror()
	for _, cert := range c.Certificates(nodes, clients, mirror) {
		if text := EndsSoon(cert.Cert, now); text != "" {
			warnings = append(warnings, fmt.Sprintf("%s: %v %s", cert.Setting, cert, text))
		}
	}
	return warnings
}
