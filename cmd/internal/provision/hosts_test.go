package provision

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"phonond/scripts/harness/testtune"
)

func TestParseNodesAcceptsAllFormats(t *testing.T) {
	want := fmt.Sprint([]node{
		{Region: "west", Hosts: []string{"a.example.com"}}, {Region: "west", Hosts: []string{"10.0.0.2"}, Port: 6380},
		{Region: "east", Hosts: []string{"fd00::1"}},
	})
	for _, text := range []string{
		`west=a.example.com,10.0.0.2:6380;east=fd00::1`,
		`west = A.example.com.:6379, 10.0.0.2:6380; east=[fd00::1];`,
		`{"west":["a.example.com","10.0.0.2:6380"],"east":["[fd00::1]:6379"]}`,
		"\ufeffimport phonon\r\n# {old}\r\nphonon.configure(config={\r\n" +
			"  u'west': ('a.example.com', '10.0.0.2:6380',),  # it's near\r\n  'east': ['fd00::1'],\r\n}, quorum_size=2)\r\n",
	} {
		args := []string{text}
		if strings.Contains(text, "{") {
			args = append(args, filepath.Join(testtune.MemoryDir(t), "hosts"))
			write(t, args[1], text)
		}
		for _, arg := range args {
			if nodes, err := parseNodes(arg); err != nil || fmt.Sprint(nodes) != want {
				t.Errorf("parseNodes(%q) = %v, %v", text, nodes, err)
			}
		}
	}
}

func TestParseNodesReportsSyntaxErrors(t *testing.T) {
	for text, want := range map[string]string{
		"east=":                            "is not REGION=HOST",
		"east/=a":                          "is not REGION=HOST",
		"system=a":                         "cannot be named",
		"east=a:0":                         "the port must be",
		"east=10.0.0.256":                  "is not a valid host name",
		"east=redis://:hunter2@a":          "has a URL",
		"a.example.com":                    "neither REGION=HOST,HOST nor a file",
		os.DevNull:                         ":1: expected a dict",
		"{":                                "line 1: expected the name of a region",
		"{'east': []}":                     "line 1: expected a host",
		"{'east': 'a'}":                    "line 1: expected a colon and the list",
		"{'east': [\n'a'\n'b']}":           "line 3: expected a comma or ]",
		"{'east': ['a',\n“b”]}":            "line 2: expected a host in straight quotes",
		"{'east': ['a', HOST]}":            "line 1: expected a host",
		"{'east': ['a'],\n'east': ['b']}":  "line 2: region east is listed twice",
		"{'east': ['a']":                   "line 1: expected a comma or }",
		"{'east': ['a']}\n{'west': ['b']}": "line 2: a second dict",
	} {
		if _, err := parseNodes(text); err == nil || !strings.Contains(err.Error(), want) ||
			strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}
