package client_test

import (
	"context"
	"go/doc"
	"go/parser"
	"go/token"
	"log"
	"os"
	"path/filepath"
	"testing"

	"phonond/scripts/harness/proctest"
)

// cluster has two regions with one node each. The examples find it in PHONOND_URL.
var cluster *proctest.Cluster

// program is the path of phonond.
var program string

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "phonond-examples-")
	check(err)
	defer os.RemoveAll(dir)
	program, err = proctest.Build(context.Background(), dir)
	check(err)
	cluster, err = proctest.New(proctest.Options{
		Program: program,
		Dir:     dir,
		Regions: []proctest.Region{{Name: "us-east-1", Nodes: 1}, {Name: "us-west-1", Nodes: 1}},
	})
	check(err)
	defer cluster.Close()
	ctx, cancel := context.WithTimeout(context.Background(), proctest.Timeout)
	defer cancel()
	check(cluster.Start(ctx))
	check(os.Setenv("PHONOND_URL", "redis://"+cluster.Nodes()[1].RESP))
	m.Run()
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

// go doc turns an example into a runnable program only if it uses nothing from other files.
func TestExamplesAreSelfContained(t *testing.T) {
	files, err := filepath.Glob("*_test.go")
	check(err)
	found := 0
	for _, name := range files {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
		check(err)
		for _, example := range doc.Examples(file) {
			found++
			if example.Play == nil {
				t.Errorf("%s: Example%s uses a helper of the tests, and cannot be copied", name, example.Name)
			}
		}
	}
	if found == 0 {
		t.Error("no example was found")
	}
}
