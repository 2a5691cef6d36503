package system

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
)

// Library is a library of Redis functions, as loaded by FUNCTION LOAD.
type Library struct {
	Name      string     `json:"name"`
	Code      []byte     `json:"code"`
	Functions []Function `json:"functions"`
}

// Function is a function that FCALL can call, as its library has registered it.
type Function struct {
	Name        string   `json:"name"`
	Description []byte   `json:"description"` // nil if the function has no description
	Flags       []string `json:"flags"`
}

// MaxLibraries limits the total size of all libraries in bytes, because every state change copies them.
const MaxLibraries = 1 << 20

// libraryOverhead and functionOverhead are the bytes charged per library and per function, in addition to their
// strings.
const (
	libraryOverhead  = 100
	functionOverhead = 100
)

// LibrariesSize returns the size of the libraries, as counted against [MaxLibraries].
func LibrariesSize(list []Library) (size int) {
	for _, l := range list {
		size += libraryOverhead + len(l.Name) + len(l.Code)
		for _, f := range l.Functions {
			size += functionOverhead + len(f.Name) + len(f.Description)
		}
	}
	return size
}

// RetiresCode reports whether a library in before is missing from after, or has other code there.
func RetiresCode(before, after []Library) bool {
	code := map[string][]byte{}
	for _, l := range after {
		code[l.Name] = l.Code
	}
	return slices.ContainsFunc(before, func(l Library) bool { return !bytes.Equal(l.Code, code[l.Name]) })
}

func (s *State) validateLibraries() error {
	if size := LibrariesSize(s.Libraries); size > MaxLibraries {
		return fmt.Errorf("function libraries take %d bytes, exceeding the limit of %d", size, MaxLibraries)
	}
	var functions []string
	for _, l := range s.Libraries {
		for _, f := range l.Functions {
			functions = append(functions, strings.ToLower(f.Name)) // FCALL is case-insensitive
		}
	}
	if err := unique("library", names(s.Libraries, func(l *Library) string { return l.Name })); err != nil {
		return err
	}
	return unique("function", functions)
}
