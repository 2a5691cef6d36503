package main

import (
	"crypto/x509"
	"errors"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"phonond/client"
	"phonond/redisproto/errprefix"
	"phonond/redisproto/resp"
)

// report prints an error and returns the exit code.
func (a *app) report(err error) int {
	var usage usageError
	var code exitCode
	name, _, _ := strings.Cut(pathOf(a.line.command), " ")
	switch {
	case err == nil:
		return exitOK
	case errors.As(err, &usage):
		a.notify("phononctl: %v\nRun \"phononctl %s\" for usage.", err, strings.TrimSpace("help "+pathOf(a.line.command)))
		return a.line.usageCode()
	case errors.As(err, &code):
		if code.text != "" {
			a.notify("phononctl: %s: %v", name, err)
		}
		return code.code
	}

	a.notify("phononctl: %s: %v", name, err)
	hint := advice(err)
	switch annotations := a.line.command.Annotations; {
	case !errors.Is(err, client.ErrUnknownOutcome):
	case annotations[mutatesAnnotation] == "":
		hint = "This command changes nothing, so it is safe to retry, or to try other nodes with --addr."
	case annotations[checkAnnotation] != "":
		hint = checkAdvice(annotations[checkAnnotation])
	}
	if hint != "" {
		a.notify("%s", hint)
	}
	return exitFailed
}

// mutatesAnnotation marks commands that modify a cluster or a Redis.
const mutatesAnnotation = "changes"

// checkAnnotation names the command that shows whether a change was applied, if that is not groups.
const checkAnnotation = "check"

var mutating = map[string]string{mutatesAnnotation: "yes"}

const dialAdvice = "Is phonond running there? Try other nodes with --addr HOST:PORT,HOST:PORT. " +
	"Use --cacert FILE, --tls or rediss:// if and only if the port uses TLS."

// advice returns a hint on how to fix err, or "".
func advice(err error) string {
	var dial *client.DialError
	var authority x509.UnknownAuthorityError
	var host x509.HostnameError
	switch {
	case errors.As(err, &dial) && errors.As(err, &authority):
		return "Pass the CA that signed the node's certificate with --cacert FILE; \"phonond cert\" names it clients-ca.crt."
	case errors.As(err, &dial) && errors.As(err, &host):
		return "Connect by a name in the node's certificate, or pass such a name with --sni."
	case errors.As(err, &dial) && slices.ContainsFunc(dial.Attempts, isDenied):
		return "Connect from the node's own machine, or change the node's settings as its reply says."
	case errors.Is(err, client.ErrNotApplied) && strings.Contains(err.Error(), resp.NoClusterYet):
		return "Nothing was done: try again. A new cluster waits until all of its nodes are up; " +
			"this node's log names those that are missing."
	case errors.As(err, &dial) && defaultsUnreadable():
		return dialAdvice +
			"\nOn a node set up by \"phonond init\", phononctl needs no flags when run as root or in the group phonond."
	case errors.As(err, &dial):
		return dialAdvice
	case errors.Is(err, errRedisPassword):
		return "Give the password of the Redis in the URL, or in " + redisPassword + "."
	case errors.Is(err, errRedisDenied):
		return "The Redis user needs INFO, TIME, SCAN, TYPE and the commands that read or write values, on all keys: check its ACL and rename-command."
	case isAuthError(err):
		return "Give the password in PHONONCTL_PASSWORD, with --password-file, or after the colon of USER:PASSWORD@ in a URL."
	case redis.HasErrorPrefix(err, "NOPERM"):
		return "Use --user to select a user with permission for administrative commands."
	case errprefix.UnknownCommand.Matches(err):
		return "The server at this address is not phonond, or runs an older release: use the phononctl of that release."
	case errors.Is(err, client.ErrUnknownOutcome):
		return checkAdvice("groups")
	case errors.Is(err, client.ErrNotApplied):
		return "Nothing was done: try again."
	}
	return ""
}

// isDenied reports whether a node has refused the client for its address.
func isDenied(a client.Attempt) bool { return strings.HasPrefix(a.Err.Error(), "DENIED ") }

// isUnavailable reports whether err means that the cluster gave no definite reply.
func isUnavailable(err error) bool {
	return errors.Is(err, client.ErrNotApplied) || errors.Is(err, client.ErrUnknownOutcome)
}

func checkAdvice(command string) string {
	return `The change may or may not have been applied: check "phononctl ` + command + `" before you retry.`
}

// explain returns the text of err, followed by advice if there is any.
func explain(err error) string {
	if hint := advice(err); hint != "" {
		return err.Error() + "\n" + hint
	}
	return err.Error()
}
