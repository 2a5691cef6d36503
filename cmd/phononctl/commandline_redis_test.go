package main

import (
	"net"
	"slices"
	"strings"
	"testing"

	"phonond/client/clienttest"
	"phonond/cmd/phononctl/supervisor"
)

func TestConnectionFlagsOfRedisCLIWork(t *testing.T) {
	node := clienttest.Start(t, cluster, clienttest.Password("secret"))
	host, port, _ := net.SplitHostPort(node.Addr)
	for _, args := range []string{
		"-h " + host + " -p " + port + " -a secret members", "members -a secret -p " + port,
		"members -a=secret -h " + node.Addr,
	} {
		if code, stdout, stderr := run(strings.Fields(args)...); code != exitOK ||
			!strings.Contains(stdout, "use1-a") || stderr != "" {
			t.Errorf("%s: exit code %d\n%s%s", args, code, stdout, stderr)
		}
	}
}

func TestAddressesDefaultToTheRedisPort(t *testing.T) {
	for args, want := range map[string]string{
		"--addr localhost":    "localhost:6379",
		"--addr ::1":          "[::1]:6379",
		"--addr [::1]":        "[::1]:6379",
		"--addr [::1]:7":      "[::1]:7",
		"--addr fe80::1%eth0": "[fe80::1%eth0]:6379",
		"--addr a,b:7":        "a:6379 b:7",
		"-h a":                "a:6379",
		"-h ::1 -p 7":         "[::1]:7",
		"-p 7 -h [::1]":       "[::1]:7",
		"-p 7":                "127.0.0.1:7",
	} {
		a := &app{}
		mustSucceed(t, a.parse(strings.Fields("status --config none "+args)))
		mustSucceed(t, a.applyRedisFlags(a.line.command.Flags()))
		if cfg, err := a.config(); err != nil || !slices.Equal(cfg.Addrs, strings.Fields(want)) {
			t.Errorf("%s: addresses %q, %v; want %s", args, cfg.Addrs, err, want)
		}
	}
}

func TestOtherHabitsGetAHintAndFail(t *testing.T) {
	node := clienttest.Start(t, cluster)
	t.Setenv("PHONONCTL_ADDR", node.Addr)
	for _, tt := range []struct {
		args string
		code int
		hint string
	}{
		{"-n 1 locks", exitUsage, "did you mean --db NUMBER?"},
		{"-u redis://:secret@a:1 status", exitUsage, "did you mean --addr URL?"},
		{"redis://:secret@a:1 status", exitUsage, "did you mean --addr URL?"},
		{"--addr 6380 status", exitUsage, "did you mean -p 6380?"},
		{"-p status", exitUsage, "needs a port"},
		{"status -addr=127.0.0.1:1", exitUsage, "two dashes"},
		{"status -addr=127.0.0.1:1 -a secret", exitUsage, "two dashes"},
		{"-auth secret status", exitUsage, "two dashes"},
		{"-password=secret status", exitUsage, "two dashes"},
		{"status -help", exitUsage, "two dashes"},
		{"status -user=secret", exitUsage, "did you mean --user?"},
		{"status --pasword=secret", exitUsage, "did you mean --password?"},
		{"status ---password=secret", exitUsage, "bad flag syntax"},
		{"status -redis://:secret@a:1", exitUsage, "did you mean --addr URL?"},
		{"-h a:1 -p 2 status", exitUsage, "without a port"},
		{"-h a --addr b status", exitUsage, "not both"},
		{"GET k", exitUsage, "redis-cli"},
		{"set k -1", exitUsage, "redis-cli"},
		{"LOCK.INFO k", exitUsage, "redis-cli"},
		{"LOCKS", exitUsage, "did you mean locks?"},
		// The host is an unset shell variable.
		{"-h status", exitUsage, "-h status names a host"},
		{"-h lock nightly -- job", supervisor.ExitInternal, "unknown command"},
		{"-h --tls lock nightly -- job", supervisor.ExitInternal, "-h needs a host"},
		{"lock nightly -h -- job", supervisor.ExitInternal, "-h needs a host"},
		// The lock's name is one.
		{"lock -- nice job", supervisor.ExitInternal, "usage: phononctl lock NAME"},

		{"--timeout 5s --try lock n echo hi", supervisor.ExitInternal, `put it after "lock"`},
		{"--try --ttl 3s lock n -- echo hi", supervisor.ExitInternal, `put it after "lock"`},
		{"--try lock members echo hi", supervisor.ExitInternal, `put it after "lock"`},
		{"--no-ttl locks", exitUsage, `put it after "locks"`},
		{"lock --no-ttl locks date", supervisor.ExitInternal, "unknown flag: --no-ttl"},

		{"lock release date", supervisor.ExitInternal, "phononctl lock force KEY TOKEN"},
		{"lock Unlock --try date", supervisor.ExitInternal, "phononctl lock force KEY TOKEN"},
		{"lock status date", supervisor.ExitInternal, "phononctl lock info KEY"},
		{"lock list", supervisor.ExitInternal, "phononctl locks"},
		{"lock acquire nightly -- date", supervisor.ExitInternal, "holds a lock while CMD runs"},
	} {
		code, stdout, stderr := run(strings.Fields(tt.args)...)
		if code != tt.code || stdout != "" || !strings.Contains(stderr, tt.hint) || strings.Contains(stderr, "secret") {
			t.Errorf("%s: exit code %d, want %d and the hint %q\n%s%s", tt.args, code, tt.code, tt.hint, stdout, stderr)
		}
	}
	if got := node.Received(); len(got) > 0 {
		t.Errorf("the node received %q", got)
	}
}
