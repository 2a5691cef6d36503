package main

import (
	"bytes"
	"fmt"
	"go/format"
	"go/parser"
	"go/token"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
)

// example is the placeholder for the published module's name in the manual.
const example = "git.example.org/team/phonond"

// omitted matches the manual's passages that only apply to the unpublished module.
var omitted = regexp.MustCompile(`(?s)<!-- make module leaves this out -->\n.*?<!-- to here -->\n+`)

// renamer rewrites the import paths of a module's packages.
type renamer struct {
	old, name string
	mentioned *regexp.Regexp // matches a package path in prose, with the preceding character
}

// rename renames the module in all files of the worktree.
func rename(work repository, name string) error {
	gomod, err := os.ReadFile(filepath.Join(work.dir, "go.mod"))
	if err != nil {
		return fmt.Errorf("read the repository's go.mod: %w", err)
	}
	r := renamer{old: modfile.ModulePath(gomod), name: name}
	if r.old == name {
		return fmt.Errorf("the module is called %s already: publish this branch as it is", name)
	}
	files, err := work.git("ls-files", "-z", "*.go")
	if err != nil {
		return err
	}
	var dirs []string
	for file := range strings.SplitSeq(files, "\x00") {
		dirs = append(dirs, regexp.QuoteMeta(path.Dir(file)))
	}
	slices.Sort(dirs)
	dirs = slices.Compact(dirs)
	slices.Reverse(dirs) // try longer paths first: client/clienttest before client
	r.mentioned = regexp.MustCompile(`(^|[^\w./-])(?:` + regexp.QuoteMeta(r.old) + `|` + regexp.QuoteMeta(example) + `)/(` + strings.Join(dirs, "|") + `)\b`)

	// git grep lists only text files, and no symbolic links.
	files, err = work.git("grep", "-I", "-l", "-z", "-F", "-e", r.old, "-e", example)
	if err != nil {
		return err
	}
	for file := range strings.SplitSeq(files, "\x00") {
		if err := r.file(filepath.Join(work.dir, file)); err != nil {
			return fmt.Errorf("%s: %w", file, err)
		}
	}
	return nil
}

func (r *renamer) file(name string) error {
	before, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	after := before
	switch {
	case filepath.Base(name) == "go.mod":
		after, err = r.gomod(before)
	case filepath.Ext(name) == ".go":
		after, err = r.source(before)
	default:
		after = r.text(omitted.ReplaceAll(before, nil))
	}
	if err != nil || bytes.Equal(before, after) {
		return err
	}
	return os.WriteFile(name, after, 0o644) // WriteFile keeps the mode of an existing file
}

// text rewrites the package paths mentioned in prose.
func (r *renamer) text(b []byte) []byte {
	return r.mentioned.ReplaceAll(b, []byte("${1}"+r.name+"/${2}"))
}

// source rewrites the imports and comments of a Go file. It leaves other strings alone, since "phonond" may
// also name the binary.
func (r *renamer) source(b []byte) ([]byte, error) {
	files := token.NewFileSet()
	f, err := parser.ParseFile(files, "", b, parser.ParseComments)
	if err != nil {
		return nil, err
	}
	for _, i := range f.Imports {
		if dir, ok := strings.CutPrefix(i.Path.Value, `"`+r.old+"/"); ok {
			i.Path.Value = `"` + r.name + "/" + dir
		}
	}
	for _, group := range f.Comments {
		for _, c := range group.List {
			c.Text = string(r.text([]byte(c.Text)))
		}
	}
	var out bytes.Buffer
	err = format.Node(&out, files, f) // sorts the imports, as gofmt does
	return out.Bytes(), err
}

// gomod rewrites the module's own name, and the references to it in the go.mod files of nested modules.
func (r *renamer) gomod(b []byte) ([]byte, error) {
	f, err := modfile.Parse("go.mod", b, nil)
	if err != nil {
		return nil, err
	}
	for _, m := range f.Require {
		// The go command rejects module paths that differ only in case.
		if required, _, _ := module.SplitPathVersion(m.Mod.Path); strings.EqualFold(required, r.name) {
			return nil, fmt.Errorf("the name collides with the required module %s", m.Mod.Path)
		}
	}
	lines := func(l *modfile.Line) {
		for i, word := range l.Token {
			if rest, ok := strings.CutPrefix(word, r.old); ok && (rest == "" || rest[0] == '/') {
				l.Token[i] = r.name + rest
			}
		}
	}
	for _, statement := range f.Syntax.Stmt {
		switch s := statement.(type) {
		case *modfile.Line:
			lines(s)
		case *modfile.LineBlock:
			for _, l := range s.Line {
				lines(l)
			}
		}
	}
	f.SortBlocks()
	return modfile.Format(f.Syntax), nil
}
