package main

import "testing"

func TestURLWithOnlyAPasswordIsReadAsByRedisCLI(t *testing.T) {
	for _, tt := range []struct{ url, env, user, password, shown string }{
		{url: "redis://hunter2@host:1", password: "hunter2", shown: "redis://host:1"},
		{
			url:      "redis://alice@host:1",
			env:      "hunter2",
			user:     "alice",
			password: "hunter2",
			shown:    "redis://alice:@host:1",
		},
		{url: "redis://alice:hunter2@host:1", user: "alice", password: "hunter2", shown: "redis://alice:@host:1"},
	} {
		t.Setenv(redisPassword, tt.env)
		s, _, err := redisServer(tt.url, 1, nil)
		if err != nil || s.Username != tt.user || s.Password != tt.password || withoutPassword(tt.url) != tt.shown {
			t.Errorf("%s: user %q, password %q, shown as %s, %v", tt.url, s.Username, s.Password, withoutPassword(tt.url), err)
		}
	}
}
