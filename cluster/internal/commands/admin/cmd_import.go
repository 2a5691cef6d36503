package admin

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"phonond/cluster/internal/control/health"
	"phonond/fsm/system"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// phononctl import writes keys like any other client. The cluster only records each unfinished import, so that
// PHONON.STATUS can warn that keys are missing and print the command that resumes it.

// importSetting prefixes the names of the settings that record imports. Each value holds the arguments of
// phononctl import.
const importSetting = "import:"

// These limits on the import records leave space for the other settings in the cluster metadata.
const (
	maxImports    = 16
	maxImportArgs = 2048
)

// importWord matches a flag with its shell-quoted key pattern, or any other word.
var importWord = regexp.MustCompile(`--(?:match|exclude) (?:'[^']*'|\\.|\S)+|\S+`)

// redactImport removes the passwords from the arguments of an import. A key pattern may look like a URL, but must not
// change, or the resumed import would copy other keys.
func redactImport(line string) string {
	return importWord.ReplaceAllStringFunc(line, func(word string) string {
		if strings.Contains(word, " ") { // a flag and its pattern
			return word
		}
		return string(command.RedactURLs([]byte(word)))
	})
}

func importName(source []byte) string {
	sum := sha256.Sum256(source)
	return fmt.Sprintf("%s%x", importSetting, sum[:8])
}

// imports returns the setting names of the recorded imports.
func imports(s *system.State) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s.Settings)), func(name string) bool {
		return !strings.HasPrefix(name, importSetting)
	})
}

// checkImport implements PHONON.IMPORT CHECK [key bytes ...].
func (c *Commands) checkImport(args [][]byte) resp.Value {
	if len(args)%2 != 0 {
		return resp.ErrSyntax
	}
	table := c.Table.Load()
	growth := map[string]int64{}
	for pair := range slices.Chunk(args[2:], 2) {
		bytes, err := strconv.ParseUint(string(pair[1]), 10, 44) // 44 bits, so that the sum cannot overflow
		if err != nil {
			return resp.ErrSyntax
		}
		group := table.Region(pair[0])
		growth[group] = min(growth[group]+int64(bytes), 1<<50)
	}
	if err := c.Survey.CheckCapacity(growth); err != nil {
		return resp.Err("OOM " + err.Error())
	}
	return resp.OK
}

// beginImport implements PHONON.IMPORT BEGIN source arguments.
func (c *Commands) beginImport(args [][]byte) resp.Value {
	name := importName(args[2])
	line := redactImport(string(args[3]))
	printable := utf8.ValidString(line) && !strings.ContainsFunc(line, unicode.IsControl)
	if line == "" || len(line) > maxImportArgs || !printable {
		return resp.Err(fmt.Sprintf("ERR invalid import arguments: must be one line of text of at most %d bytes",
			maxImportArgs))
	}
	return c.changeImports(func(s *system.State) error {
		if s.Settings[name] == "" && len(imports(s)) >= maxImports {
			return fmt.Errorf("%d other imports are not complete: finish them, or run phononctl import --cancel",
				maxImports)
		}
		if s.Settings == nil {
			s.Settings = map[string]string{}
		}
		s.Settings[name] = line
		return nil
	})
}

// endImport implements PHONON.IMPORT END [source].
func (c *Commands) endImport(args [][]byte) resp.Value {
	if len(args) > 3 {
		return resp.ErrSyntax
	}
	return c.changeImports(func(s *system.State) error {
		for _, name := range imports(s) {
			if len(args) == 2 || name == importName(args[2]) {
				delete(s.Settings, name)
			}
		}
		return nil
	})
}

func (c *Commands) changeImports(change func(*system.State) error) resp.Value {
	ctx, cancel := context.WithTimeout(c.Peers.Ctx, changeTimeout)
	defer cancel()
	if _, err := c.State.Change(ctx, change); err != nil {
		return changeFailed(err)
	}
	return resp.OK
}

// importWarnings explains how to resume each unfinished import.
func (c *Commands) importWarnings(v viewer, state *system.State, groups []health.GroupView) (list []string) {
	names := imports(state)
	if len(names) == 0 {
		return nil
	}
	// Asking whether each group can grow by one byte shows whether any is full.
	oneByte := map[string]int64{}
	for _, name := range state.RegionNames() {
		oneByte[name] = 1
	}

	when := "if phononctl import was interrupted"
	if !allHaveLeaders(groups) {
		when = "when all groups have a leader"
	} else if c.Survey.CheckCapacity(oneByte) != nil {
		when = "when there is enough capacity"
	}

	for _, name := range names {
		line := redactImport(state.Settings[name]) // a record that an earlier release stored may have a password
		text := fmt.Sprintf(
			"an import is not complete, so keys may be missing; %s, \"phononctl import %s\" continues it", when,
			v.Reveal(line))
		if systemHasLeader(groups) {
			text += `; "phononctl import --cancel" abandons it and keeps the keys that were copied`
		}
		list = append(list, text)
	}
	return list
}
