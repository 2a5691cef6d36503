package redisproto

import (
	"bytes"
	"testing"

	"phonond/redisproto/command"
)

func TestPasswordsInURLsAndInnerCommandsAreRedacted(t *testing.T) {
	got := command.RedactURLs([]byte("redis://hunter2@a redis://alice:hunter2@b redis://bob:@c"))
	if string(got) != "redis://a redis://alice:@b redis://bob:@c" {
		t.Errorf("RedactURLs = %s", got)
	}
	args := bytes.Fields([]byte("COMMAND GETKEYS MIGRATE host 1 key 0 1 AUTH hunter2"))
	if name, password := redactInner(args, 2), redactInner(args, len(args)-1); string(name) != "MIGRATE" || password != nil {
		t.Errorf("shown: %q and %q", name, password)
	}
}
