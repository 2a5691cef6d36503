// Package defects lists bugs that are deliberately planted in the product, to verify that the simulation and
// the chaos test detect them (mutation testing). Its test checks that the edits still apply and type-check; the
// test in package mutationtest builds and runs them. It never modifies a source file.
package defects

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// All lists the defects of "make planted".
var All = slices.Concat(typical, released, procedures, sessions, locks, regions, blind)

// Defect is a mutation of the source code, applied through a build overlay.
type Defect struct {
	Name string
	What string
	File string // the file to mutate, relative to the repository root
	// Edits are applied in order, and must stay inside function bodies.
	Edits []Edit
	// Also holds the edits of files other than File, by path.
	Also map[string][]Edit
	// Decls holds package-level declarations that the edits need. They can use the packages sync and time.
	Decls string
	// Faults restricts the fault kinds; "" allows all. Some defects would otherwise take many more seeds.
	Faults string
	// Workload restricts the run to one workload; "" runs all.
	Workload string
	// Sign is a regular expression for the violations that count as a detection, so that a false alarm does
	// not. The default is [Anomaly].
	Sign string
	// Chaos holds the flags of the chaos test, for defects that it must find in real processes.
	Chaos []string
	// Test holds a package's directory and flags of "go test", for defects that the exhaustive search or the comparison of
	// releases must find.
	Test []string
}

// Edit replaces text that occurs exactly once in the file.
type Edit struct{ old, new string }

// Variable is the environment variable that activates one planted defect, by name.
const Variable = "PLANTED_DEFECT"

// Plant returns the source files, by absolute path, that compile all the given defects into one binary. top is the
// repository root. A function that a defect changes runs its mutated body if [Variable] names that defect, and its
// original body otherwise. One build for all defects is far cheaper than one each.
func Plant(top string, list []Defect) (map[string]string, error) {
	byFile := map[string][]Defect{}
	for _, d := range list {
		byFile[d.File] = append(byFile[d.File], d)
		for name, edits := range d.Also {
			byFile[name] = append(byFile[name], Defect{Name: d.Name, Edits: edits})
		}
	}
	files := map[string]string{}
	for name, list := range byFile {
		path, err := filepath.Abs(filepath.Join(top, filepath.FromSlash(name)))
		if err != nil {
			return nil, err
		}
		source, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		pkg, original, err := split(string(source))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		extra := filepath.Join(filepath.Dir(path), "planted.go")
		if files[extra] == "" {
			files[extra] = fmt.Sprintf(`package %s; import ("os"; "sync"; "time"); var (_ sync.Once; _ time.Time; planted = os.Getenv(%q))`, pkg, Variable)
		}
		planted := slices.Clone(original)
		for _, d := range list {
			if err := d.plant(string(source), original, planted); err != nil {
				return nil, fmt.Errorf("defect %s in %s: %w", d.Name, name, err)
			}
			files[extra] += "\n" + d.Decls
		}
		for _, p := range planted {
			files[path] += p.head + p.body
		}
	}
	return files, nil
}

// plant adds defect d to planted: each function that d changes gets its mutated body before the original.
func (d Defect) plant(source string, original, planted []function) error {
	for _, e := range d.Edits {
		if n := strings.Count(source, e.old); n != 1 {
			return fmt.Errorf("%d occurrences of %q, want 1; update the defect to match the code", n, e.old)
		}
		source = strings.Replace(source, e.old, e.new, 1)
	}
	_, mutated, err := split(source)
	if err != nil {
		return err
	}
	if !slices.EqualFunc(original, mutated, func(a, b function) bool { return a.head == b.head }) {
		return errors.New("edits must stay inside function bodies")
	}
	for i, f := range mutated {
		if f.body == original[i].body {
			continue
		}
		call := fmt.Sprintf("func() %s {%s}()", f.results, f.body)
		if f.results == "" {
			call += "; return"
		} else {
			call = "return " + call
		}
		planted[i].body = fmt.Sprintf("if planted == %q { %s };", d.Name, call) + planted[i].body
	}
	return nil
}

// function is a section of a source file: a function's body without its braces, and all text since the previous body.
type function struct{ head, body, results string }

// split returns the package name and the sections of a source file. The last section has no body.
func split(source string) (pkg string, list []function, err error) {
	file, err := parser.ParseFile(token.NewFileSet(), "", source, parser.SkipObjectResolution)
	if err != nil {
		return "", nil, err
	}
	text := func(from, to token.Pos) string { return source[from-file.FileStart : to-file.FileStart] }
	at := file.FileStart
	for _, decl := range file.Decls {
		if f, ok := decl.(*ast.FuncDecl); ok && f.Body != nil {
			results := strings.TrimSpace(text(f.Type.Params.End(), f.Body.Lbrace))
			list = append(list, function{text(at, f.Body.Lbrace+1), text(f.Body.Lbrace+1, f.Body.Rbrace), results})
			at = f.Body.Rbrace
		}
	}
	return file.Name.Name, append(list, function{head: text(at, file.FileEnd)}), nil
}
