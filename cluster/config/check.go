package config

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"time"
)

// DataCheck compares a configuration with its data directory. It returns a warning for each setting that the
// existing cluster ignores, and an error if the node would not start.
type DataCheck func(*Config) (ignored []string, err error)

// Report prints the result of "phonond config check", and reports whether the configuration is valid.
func (f *Flags) Report(environ []string, stdout, stderr io.Writer, existing DataCheck) bool {
	c, warnings, err := f.Check(environ, existing)
	if err != nil {
		fmt.Fprintln(stderr, err)
		return false
	}

	for _, w := range warnings {
		fmt.Fprintln(stderr, "warning:", w)
	}
	if c.RESP.TrustedListen != "" {
		fmt.Fprintln(stdout, c.RESP.describeTrusted())
	}
	fmt.Fprintln(stdout, "OK")
	return true
}

// Check is [Flags.Check] for the flags in args.
func Check(args, environ []string, existing DataCheck) (warnings []string, err error) {
	flags, err := parseFlags(args)
	if err != nil {
		return nil, err
	}
	_, warnings, err = flags.Check(environ, existing)
	return warnings, err
}

// Check is like [Flags.Load], but also validates the certificates and, unless existing is nil, the data directory.
func (f *Flags) Check(environ []string, existing DataCheck) (c *Config, warnings []string, err error) {
	c, err = f.Load(environ)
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
