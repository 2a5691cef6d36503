package nightly

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

// UploadScript returns the upload command as a script for "bash -e -o pipefail".
//
// The nightly job knows only the script's exit status, so the script must fail if the copy fails. The copy is the
// command that is passed the backup file, such as: scp "$1" host:. Even with -e, the shell ignores the failure of "a"
// in "a && b; c", so UploadScript rewrites that to "a && b || exit; c".
//
// Other ways to lose the status, such as "|| true", are only detected: hidden then says why the script may exit with 0
// after a failed copy. Such a script is run, but does not count as an upload.
func (s Settings) UploadScript() (script string, hidden error) {
	file, err := syntax.NewParser().Parse(strings.NewReader(s.Upload), "")
	if err != nil { // the error would quote the command, which may contain credentials
		return s.Upload, errors.New("upload is not a valid shell command")
	}

	u := newUpload(file)
	var ends []uint                    // the offsets at which to insert "|| exit"
	checked := map[*syntax.Stmt]bool{} // the statements whose status another one tests
	for _, n := range nodes(file) {
		hidden = cmp.Or(hidden, u.hidesFailure(n))
		for _, stmt := range tested(n) {
			checked[stmt] = true
		}
		if stmt, ok := n.(*syntax.Stmt); ok && !checked[stmt] && u.needsExit(stmt) {
			ends = append(ends, stmt.Cmd.End().Offset())
		}
	}

	script = s.Upload
	slices.Sort(ends)
	for _, end := range slices.Backward(ends) { // backward, so that an insertion does not shift the remaining offsets
		script = script[:end] + " || exit" + script[end:]
	}
	return script, hidden
}

// upload is a parsed upload command.
type upload struct {
	file  *syntax.File
	names []string // the parameters that hold the backup file's name
}

// newUpload finds the variables that are assigned the backup file's name, as in f="$1". The output of a command, as in
// f=$(basename "$1"), does not count.
func newUpload(file *syntax.File) upload {
	u := upload{file: file, names: []string{"1", "@"}}
	for _, n := range nodes(file) {
		a, ok := n.(*syntax.Assign)
		if !ok || a.Name == nil || a.Value == nil {
			continue
		}
		if u.isFile(a.Value) && !anyCall(a.Value, isAny) {
			u.names = append(u.names, a.Name.Value)
		}
	}
	return u
}

// needsExit reports whether s has the form "a && b", and needs "|| exit" so that a failure of "a" fails the script.
//
// The last statement does not, because its status is the script's. Nor does one whose author handles the failure: "b"
// is an exit, return or break, and a later statement retries the copy or fails, as in "put && exit 0; exit 1".
func (u upload) needsExit(s *syntax.Stmt) bool {
	if !isAndList(s) || s == u.file.Stmts[len(u.file.Stmts)-1] {
		return false
	}
	leaves := anyCall(s.Cmd.(*syntax.BinaryCmd).Y, func(c *syntax.CallExpr) bool {
		return slices.Contains([]string{"exit", "return", "break"}, name(c))
	})
	retriesOrFails := u.later(s, fails) || u.later(s, u.copies)
	return !leaves || !retriesOrFails
}

// later reports whether a statement after n matches.
func (u upload) later(n syntax.Node, match func(syntax.Node) bool) bool {
	return slices.ContainsFunc(nodes(u.file), func(other syntax.Node) bool {
		_, isStmt := other.(*syntax.Stmt)
		return isStmt && other.Pos().After(n.End()) && match(other)
	})
}

var (
	errBackground = errors.New(
		`upload must not run a command in the background, where its failure goes unnoticed: replace "&" by ";"`)
	errIgnored = errors.New(
		`upload must not ignore the failure of a command that names "$1": end that branch with "exit 1"`)
)

// hidesFailure returns an error if a node discards the status of a command that may be the copy.
func (u upload) hidesFailure(n syntax.Node) error {
	switch n := n.(type) {
	case *syntax.Stmt:
		if n.Background {
			return errBackground
		}
	case *syntax.CoprocClause:
		return errBackground
	case *syntax.ProcSubst:
		if n.Op == syntax.CmdOut {
			return errBackground
		}
	case *syntax.BinaryCmd:
		// In "copy || b", the command "b" must retry the copy, fail, or be an assignment that a failing exit follows.
		call, ok := n.Y.Cmd.(*syntax.CallExpr)
		defersExit := ok && len(call.Args) == 0 && u.later(n, fails) // as in "put || status=$?; exit $status"
		handled := u.copies(n.Y) || fails(n.Y) || defersExit
		if n.Op == syntax.OrStmt && u.copies(n.X) && !handled {
			return errIgnored
		}
	case *syntax.IfClause:
		testsCopy := slices.ContainsFunc(n.Cond, func(s *syntax.Stmt) bool { return u.copies(s) })
		retries := n.Else != nil && u.copies(n.Else)
		if testsCopy && !fails(n) && !retries {
			return errIgnored
		}
	case *syntax.CallExpr:
		turnsOff := func(w *syntax.Word) bool { return w.Lit() == "+e" || w.Lit() == "+o" }
		if name(n) == "set" && slices.ContainsFunc(n.Args, turnsOff) {
			return errors.New(`upload must not turn off "-e" or "pipefail"`)
		}
	}
	return nil
}

// tested returns the statements below n whose failure does not end the script by itself.
func tested(n syntax.Node) (list []*syntax.Stmt) {
	var roots []*syntax.Stmt
	switch n := n.(type) {
	case *syntax.BinaryCmd:
		if n.Op == syntax.AndStmt || n.Op == syntax.OrStmt {
			roots = []*syntax.Stmt{n.X}
		}
	case *syntax.IfClause:
		roots = n.Cond
	case *syntax.WhileClause:
		roots = n.Cond
	}
	for _, root := range roots {
		for _, below := range nodes(root) {
			if stmt, ok := below.(*syntax.Stmt); ok {
				list = append(list, stmt)
			}
		}
	}
	return list
}

// isAndList reports whether a statement is "a && b", with a command in "a" that may be the copy.
func isAndList(s *syntax.Stmt) bool {
	list, ok := s.Cmd.(*syntax.BinaryCmd)
	return ok && list.Op == syntax.AndStmt && anyCall(list.X, func(c *syntax.CallExpr) bool { return !isTest(c) })
}

// isTest reports whether a command's failure is an answer rather than an error.
func isTest(c *syntax.CallExpr) bool {
	return slices.Contains([]string{"[", "test", "command", "type", "which", "grep"}, name(c))
}

// copies reports whether a command below n is passed the backup file, other than to test or delete it.
func (u upload) copies(n syntax.Node) bool {
	return slices.ContainsFunc(nodes(n), func(n syntax.Node) bool {
		stmt, ok := n.(*syntax.Stmt)
		if !ok {
			return false
		}
		call, ok := stmt.Cmd.(*syntax.CallExpr)
		if !ok || len(call.Args) == 0 {
			return false
		}
		if isTest(call) || slices.Contains([]string{"rm", "echo", "printf", "logger"}, name(call)) {
			return false
		}
		reads := func(r *syntax.Redirect) bool { return u.isFile(r.Word) }
		return slices.ContainsFunc(call.Args, u.isFile) || slices.ContainsFunc(stmt.Redirs, reads)
	})
}

// isFile reports whether a word names the backup file. One with a space is a message about it.
func (u upload) isFile(w *syntax.Word) (names bool) {
	for _, n := range nodes(w) {
		switch n := n.(type) {
		case *syntax.Lit:
			if strings.Contains(n.Value, " ") {
				return false
			}
		case *syntax.ParamExp:
			names = names || n.Param != nil && slices.Contains(u.names, n.Param.Value)
		}
	}
	return names
}

func isAny(*syntax.CallExpr) bool { return true }

// fails reports whether a command below n ends the script with an error.
func fails(n syntax.Node) bool {
	return anyCall(n, func(c *syntax.CallExpr) bool {
		switch name(c) {
		case "false":
			return true
		case "exit", "return":
			return len(c.Args) == 1 || c.Args[1].Lit() != "0"
		}
		return false
	})
}

func anyCall(n syntax.Node, match func(*syntax.CallExpr) bool) bool {
	return slices.ContainsFunc(nodes(n), func(n syntax.Node) bool {
		c, ok := n.(*syntax.CallExpr)
		return ok && match(c)
	})
}

// name returns the name of a command, or "" if it is not a literal.
func name(c *syntax.CallExpr) string {
	if len(c.Args) == 0 {
		return ""
	}
	return c.Args[0].Lit()
}

// nodes returns root and the nodes below it, each before its children.
func nodes(root syntax.Node) (list []syntax.Node) {
	syntax.Walk(root, func(n syntax.Node) bool {
		if n != nil {
			list = append(list, n)
		}
		return true
	})
	return list
}
