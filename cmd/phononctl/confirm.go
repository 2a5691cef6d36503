package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strings"
)

// caution prints a caveat, and asks for confirmation if a person is there to answer. Scripts go ahead.
func (a *app) caution(caveat, question string) error {
	a.notify("%s", caveat)
	if in, ok := a.stdin.(io.Writer); !ok || !isTerminal(in) || !isTerminal(a.stderr) {
		return nil
	}
	return a.confirm(question)
}

// confirm prompts the user, and returns an error unless the answer is yes.
func (a *app) confirm(question string) error {
	fmt.Fprint(a.stderr, question)
	answer, err := bufio.NewReader(a.stdin).ReadString('\n')
	if strings.EqualFold(strings.TrimSpace(answer), "yes") {
		return nil
	}
	if err != nil {
		return usageError{errors.New("no confirmation on standard input; --yes skips the prompt")}
	}
	return errors.New("nothing was changed")
}
