package transfer_test

import (
	"encoding/binary"
	"io"
	"strings"
	"testing"

	"phonond/scripts/harness/proctest"
)

func TestImportAndRestoreReadPipes(t *testing.T) {
	runScenarios(t, []string{"--max-memory", "64mb"}, map[string]func(scenario){
		"import": func(s scenario) {
			source := proctest.RunRedis(s)
			s.do(source, "set a 1", "xadd b * f v")
			s.readsPipes("import --from ", s.read(save(s.T, source)), "cut short")
		},
		"restore": func(s scenario) {
			backup := s.backup("set a 1", "xadd b * f v")
			s.readsPipes("restore ", backup, "truncated")
			s.readsPipes("restore --replace --save none ", backup, "truncated")
			packed := gzipped(backup)
			s.expect(strings.NewReader(packed), "backup verify -", 0, "UTC", "")
			s.expect(strings.NewReader(packed[:len(packed)-1]), "backup verify -", 1, "gzip data is cut short", "")
		},
		"import beyond capacity": func(s scenario) {
			const terabyte = "\x81\x00\x00\x01\x00\x00\x00\x00\x00"
			element := "\x7f\xff" + strings.Repeat("v", 1<<14-1)
			for start, more := range map[string]string{
				"": "\x00\x01k" + element, "\x01\x04list" + terabyte: element, "\xfa\x03aux" + terabyte: element,
			} {
				s.refusesEarly("import --from -", "REDIS0010"+start, strings.Repeat(more, 64), "not enough capacity")
			}
			s.refusesEarly("import --from -", "", strings.Repeat(element, 64), "not an RDB file")

			s.do(s.cluster, "set k small")
			const million = "\x80\x00\x10\x00\x00"
			list := gzipped(rdbOf("\x01\x01k" + million + strings.Repeat("\x01v", 1<<20)))
			s.expect(strings.NewReader(list), "import --replace --from -", 1, "not enough capacity", "k")
		},
		"restore beyond capacity": func(s scenario) {
			backup := s.backup("setrange a 900000 v")
			after := func(at int) int {
				n, width := binary.Uvarint([]byte(backup[at:]))
				return at + width + int(n)
			}
			block := after(len("PHBK") + 1)
			for backup[block] != 'b' {
				block = after(block + 1)
			}
			for _, args := range []string{"restore -", "restore --replace --save none -"} {
				s.refusesEarly(args, backup[:block], backup[block:after(block+1)], "not enough capacity")
			}
		},
	})
}

// backup returns a backup of what the commands write, and leaves the cluster empty.
func (s scenario) backup(commands ...string) string {
	s.do(s.cluster, commands...)
	code, backup, stderr := ctl(s.T, s.dir, s.cluster, "backup", "-")
	if code != 0 {
		s.Fatal(stderr)
	}
	s.do(s.cluster, "flushall")
	return backup
}

// readsPipes checks a command with an input that has the keys a and b, and ends with a checksum.
func (s scenario) readsPipes(command, good, cut string) {
	packed := gzipped(good)
	damage := func(data string) string { return data[:len(data)-8] + "checksum" }
	for bad, want := range map[string]string{
		good[:len(good)-1]: cut, damage(good): "checksum", gzipped(good[:len(good)-1]): cut,
		packed[:len(packed)-1]: "gzip data is cut short", damage(packed): "gzip data is damaged",
	} {
		s.expect(strings.NewReader(bad), command+"-", 1, want, "")
	}
	s.write("packed", packed)
	for name, stdin := range map[string]string{"-": good, "/dev/stdin": packed, "packed": ""} {
		s.expect(strings.NewReader(stdin), command+name, 0, "", "a b")
		s.do(s.cluster, "flushall")
	}
}

// refusesEarly offers a gzip stream of start and many copies of more. The command must fail before its end.
func (s scenario) refusesEarly(args, start, more, want string) {
	s.Helper()
	rest := strings.NewReader(strings.Repeat(gzipped(more), 1000))
	s.expect(io.MultiReader(strings.NewReader(gzipped(start)), rest), args, 1, want, "")
	if rest.Len() == 0 {
		s.Errorf("%s read all of its input", args)
	}
}
