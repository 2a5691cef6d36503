package config

import (
	"errors"
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite docs/reference/configuration.md")

const docs = "../../docs/reference"

// spellings is a section of docs/reference/configuration.md, with ' standing for a backquote.
const spellings = `
## Values

These values are case-insensitive:

| value | spellings |
|---|---|
| duration | '500ms', '10s', '2m', '1h30m' |
| size | '512' is bytes. '64kb', '32mb', '1gb', '512Mi' and '1.5GiB' are powers of 1024. '64k', '32M' and '2G' are powers of 1000, as in Redis and Kubernetes |
| true or false | 'true', 'yes', 'on', '1'; 'false', 'no', 'off', '0' |
| log level | also 'verbose' for 'debug', 'notice' for 'info', 'warning' for 'warn', 'err' and 'nothing' for 'error' |

'CONFIG SET' accepts the same forms, but only whole-number sizes with units up to 'gb'.

An empty variable counts as unset, except that it clears an optional setting without a default (with a warning if the
file sets it). Trailing line endings are trimmed from variables.

## Files with secrets

A node and 'phononctl' parse password and gossip key files by the same rules:

* Each line is one secret. 'phononctl' uses the first.
* Blank lines and lines that begin with '#' are skipped. A file without a secret is an error.
* Spaces around a secret are not part of it. A node also accepts a client that sends them.
* Quotes, and a '#' later in the line, are part of a password.

An ambiguous line causes a warning with its line number. A password that begins with '#' can be given only in
a variable or as 'resp.password'. In the configuration file, write passwords in single quotes: YAML interprets
'!', '&', '*', '#' and other characters, and the node refuses to start with such a value. It only warns about
'password: a #b', which means 'a'.
`

// manual returns the text of docs/reference/configuration.md.
func manual() string {
	var b strings.Builder
	b.WriteString(`# Configuration

<!-- Generated from the settings table: go test ./cluster/config -update -->

A node reads its settings from flags, environment variables and a file. A flag takes precedence
over a variable, a variable over the file, and the file over the default. ` + "`--config`" + ` or
` + "`PHONOND_CONFIG`" + ` names the file. Unknown and repeated names in the file are errors.
` + "`phonond config check --config FILE`" + ` reports all errors in a configuration. To write
a file, start from [phonond.example.yaml](phonond.example.yaml).

Lists are ` + "`a,b`" + ` in a flag or variable, and ` + "`[a, b]`" + ` in the file. Settings of the
form ` + "`NAME=VALUE;NAME=VALUE`" + ` are mappings in the file. Other users can see flags in the process
list, so keep passwords and keys in files.

A running node reloads [certificates and secrets](../operate/security.md#rotation) soon after their files change,
and ` + "`log.level`, `resp.trusted_networks` and `resp.trusted_user`" + ` on SIGHUP. All other settings need a restart, as does
turning TLS, client certificates, the password or gossip keys on or off. ` + "`phononctl status`" + ` lists the changes that await
one.
`)
	b.WriteString(strings.ReplaceAll(spellings, "'", "`"))
	section := "?"
	for _, s := range Settings() {
		in := ""
		if i := strings.IndexByte(s.Key, '.'); i >= 0 {
			in = s.Key[:i]
		}
		if in != section {
			section = in
			if in == "" {
				in = "node and cluster"
			}
			fmt.Fprintf(&b, "\n## %s\n\n| setting | value | default | |\n|---|---|---|---|\n", in)
		}
		row(&b, s, fmt.Sprintf("`%s`<br>`--%s`<br>`%s`", s.Key, s.Flag(), s.Env()))
	}
	b.WriteString(`
## mirror

Each region may have these settings. In the file they are written as

` + "```yaml" + `
mirror:
  us-east-1:
    addresses: [10.0.0.5]
    include: ["*"]
` + "```" + `

and in a flag or variable as ` + "`{us-east-1: {addresses: [10.0.0.5], include: ['*']}}`" + `.
All nodes can share this section, because each uses only the settings of its own region.

| setting | value | default | |
|---|---|---|---|
`)
	for _, s := range new(Mirror).settings() {
		row(&b, s, "`"+s.Key+"`")
	}
	return b.String()
}

// row writes the table row of a setting.
func row(b *strings.Builder, s Setting, names string) {
	def := "none"
	if s.Default != "" {
		def = "`" + s.Default + "`"
	}
	fmt.Fprintf(b, "| %s | %s | %s | %s |\n", names, s.Kind(), def, s.Help)
}

func TestConfigurationPageIsUpToDate(t *testing.T) {
	path := filepath.Join(docs, "configuration.md")
	if *update {
		if err := os.WriteFile(path, []byte(manual()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if string(got) != manual() {
		t.Errorf("%s is out of date: go test ./cluster/config -update", path)
	}
}

// The example file must be valid and list every setting. Commented-out settings must be valid too, and show the
// real defaults.
func TestExampleFileIsValidAndComplete(t *testing.T) {
	raw, err := os.ReadFile(filepath.Join(docs, "phonond.example.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	// The example refers to secret files that do not exist on this machine.
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, "password"), "secret\n", 0o600)
	writeFile(t, filepath.Join(dir, "gossip.keys"), testKey+"\n", 0o640)
	example := strings.ReplaceAll(string(raw), "/etc/phonond", dir)

	c, err := loadText(t, example)
	if err != nil {
		t.Fatal(err)
	}
	if w := c.Warnings(); len(w) != 0 {
		t.Errorf("warnings: %q", w)
	}

	// Some settings are mutually exclusive, so uncommenting all of them may fail validation. It must not fail
	// parsing.
	commented := regexp.MustCompile(`(?m)^( *)#([^ #\n].*|  "eu:".*)$`)
	all := commented.ReplaceAllString(example, "$1$2")
	var problems Problems
	if _, err := loadText(t, all); err != nil && !errors.As(err, &problems) {
		t.Fatal(err)
	}
	for _, p := range problems {
		if p.Where != "" {
			t.Errorf("uncommented: %s", p)
		}
	}
	read := func(text string) *Config {
		c := new(Config)
		l := loader{c: c, settings: tableOf(c.settings())}
		l.file("example", []byte(text))
		return c
	}
	compare := func(all, plain, zero []Setting) {
		for i, s := range all {
			shown, unset := s.value.String(), zero[i].value.String()
			lines := regexp.MustCompile(`(?m)^ *#?` + s.Key[strings.LastIndexByte(s.Key, '.')+1:] + `:`)
			if !lines.MatchString(example) {
				t.Errorf("%s is not in the example", s.Key)
			}
			onlyCommented := plain[i].value.String() == unset
			if onlyCommented && s.Default != "" && shown != s.Default {
				t.Errorf("the example says the default of %s is %q, but it is %q", s.Key, shown, s.Default)
			}
			if shown == unset && s.Default != unset {
				t.Errorf("%s is not set in the example, commented out or not", s.Key)
			}
		}
	}
	uncommented := read(all)
	compare(uncommented.settings(), read(example).settings(), new(Config).settings())
	mirror, none := uncommented.Mirror["us-east-1"], new(Mirror).settings()
	compare(mirror.settings(), none, none)
}

// Config fields and settings must map one to one, and each field's comment must state the setting's default.
func TestEveryConfigFieldHasASetting(t *testing.T) {
	c, m := new(Config), new(Mirror)
	everyFieldIsASetting(t, reflect.ValueOf(c).Elem(), c.settings())
	everyFieldIsASetting(t, reflect.ValueOf(m).Elem(), m.settings())
}

func everyFieldIsASetting(t *testing.T, of reflect.Value, settings []Setting) {
	byAddress := map[uintptr]Setting{}
	for _, s := range settings {
		v := reflect.ValueOf(s.value)
		p := v.FieldByName("p").Pointer()
		if other, twice := byAddress[p]; twice {
			t.Errorf("%s and %s set the same field", s.Key, other.Key)
		}
		byAddress[p] = s
	}
	comments := fieldComments(t)
	var walk func(v reflect.Value, prefix string)
	walk = func(v reflect.Value, prefix string) {
		for i := range v.NumField() {
			f := v.Type().Field(i)
			if !f.IsExported() {
				continue
			}
			key := prefix + strings.Join(words(f.Name), "_")
			s, ok := byAddress[v.Field(i).Addr().Pointer()]
			isStruct := f.Type.Kind() == reflect.Struct
			if isStruct {
				walk(v.Field(i), key+".")
				continue
			}
			if !ok || s.Key != key {
				t.Errorf("the field for %s has the setting %q", key, s.Key)
				continue
			}
			comment := comments[v.Type().Name()+"."+f.Name]
			if s.Default != "" && !regexp.MustCompile(`Default `+regexp.QuoteMeta(s.Default)+`[.,]`).MatchString(comment) {
				t.Errorf("%s.%s: the comment %q does not say \"Default %s\"", v.Type().Name(), f.Name, comment, s.Default)
			}
		}
	}
	walk(of, "")
	if len(byAddress) != len(settings) {
		t.Errorf("%d settings for %d fields", len(settings), len(byAddress))
	}
}

// words splits a field name: DataDir into data and dir, ClientCA into client and ca.
func words(name string) []string {
	var all []string
	for _, m := range regexp.MustCompile(`[A-Z]+(?:[a-z]+|$)|[A-Z]+`).FindAllString(name, -1) {
		all = append(all, strings.ToLower(m))
	}
	return all
}

// fieldComments returns the doc comments of the configuration fields, keyed by Struct.Field.
func fieldComments(t *testing.T) map[string]string {
	t.Helper()
	comments := map[string]string{}
	collect := func(n ast.Node) bool {
		spec, ok := n.(*ast.TypeSpec)
		if !ok {
			return true
		}
		if st, ok := spec.Type.(*ast.StructType); ok {
			for _, field := range st.Fields.List {
				for _, name := range field.Names {
					comments[spec.Name.Name+"."+name.Name] = strings.Join(strings.Fields(field.Doc.Text()), " ")
				}
			}
		}
		return true
	}
	for _, name := range []string{"config.go", "mirror.go"} {
		f, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(f, collect)
	}
	return comments
}

func TestSettingNamesAreUniqueAndAvoidKubernetesVariables(t *testing.T) {
	seen := map[string]bool{"config": true, "PHONOND_CONFIG": true}
	for _, s := range Settings() {
		for _, n := range []string{s.Flag(), s.Env()} {
			if seen[n] {
				t.Errorf("%s is used twice", n)
			}
			seen[n] = true
		}
		if fromKubernetes(s.Env()) {
			t.Errorf("%s could be set by Kubernetes for a service", s.Env())
		}
		if !strings.ContainsAny(s.Help[len(s.Help)-1:], ".,") {
			t.Errorf("the help text of %s does not end with a period", s.Key)
		}
	}
}
