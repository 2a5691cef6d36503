package config

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"phonond/cluster/shared/input"
)

// Problem is one error in a configuration.
type Problem struct {
	Key   string // the setting, if any
	Where string // the file and line, flag or variable, if any
	Text  string // what is wrong and what to do

	line int // line number, or 0; loader.file converts it to Where
}

func (p Problem) String() string {
	var b strings.Builder
	for _, s := range []string{p.Where, p.Key} {
		if s != "" {
			b.WriteString(s + ": ")
		}
	}
	return b.String() + p.Text
}

// Problems is the error for an invalid configuration. It lists every problem found.
type Problems []Problem

// Error returns one problem per line.
func (ps Problems) Error() string {
	lines := make([]string, len(ps))
	for i, p := range ps {
		lines[i] = p.String()
	}
	return strings.Join(lines, "\n")
}

// errOrNil returns nil if ps is empty. An empty Problems would be a non-nil error.
func (ps Problems) errOrNil() error {
	if len(ps) == 0 {
		return nil
	}
	return ps
}

// withPrefix prefixes the Key of each problem with key.
func (ps Problems) withPrefix(key string) Problems {
	for i := range ps {
		ps[i].Key = strings.Trim(key+"."+ps[i].Key, ".")
	}
	return ps
}

// problemsOf converts a setting's error to Problems. For a setting with nested settings, such as mirror, err
// already is a Problems.
func problemsOf(key string, err error) Problems {
	if err == nil {
		return nil
	}
	var found Problems
	if !errors.As(err, &found) {
		found = Problems{{Text: err.Error()}}
	}
	if whole, ok := errors.AsType[*lineError](err); ok {
		for i := range found {
			found[i].line = whole.line
		}
	}
	return found.withPrefix(key)
}

// Load is [Flags.Load] for the flags in args.
func Load(args, environ []string) (*Config, error) {
	flags, err := parseFlags(args)
	if err != nil {
		return nil, err
	}
	return flags.Load(environ)
}

// Load reads and validates a node's configuration. The flags override PHONOND_ variables in environ (as from
// os.Environ), which override the file, which overrides the defaults. --config or PHONOND_CONFIG names the file. The
// error is [Problems].
//
// Unknown variables are not errors, because Kubernetes sets PHONOND_SERVICE_HOST and others for a service named
// phonond. [Config.Warnings] lists the remaining unknown variables.
func (f *Flags) Load(environ []string) (*Config, error) {
	c := Default()
	l := loader{c: c, settings: tableOf(c.settings())}
	env, envPath := l.environment(environ)
	path := cmp.Or(f.path, envPath)

	if path != "" {
		data, err := readFile(path)
		if err != nil {
			return nil, Problems{{Where: "--config", Text: err.Error()}}
		}
		if !l.file(path, data) { // the file is unparsable: do not also report its settings as missing
			return nil, append(l.confusables, l.problems...)
		}
	}

	for _, given := range env {
		if given.text == "" && l.settings[given.key].value.String() != "" {
			c.loadWarnings = append(c.loadWarnings, fmt.Sprintf(
				"%s is empty, which clears %s from %s: unset the variable, or remove the setting",
				given.where, given.key, path))
		}
	}
	for _, given := range slices.Concat(env, f.given) {
		err := l.settings[given.key].value.Set(given.text)
		l.record(given.key, given.where, hintTrailingPeriod(given.text, err))
	}

	l.c.Normalize()
	l.problems = append(l.problems, l.c.readSecrets()...)
	if found, ok := errors.AsType[Problems](l.c.Validate()); ok {
		for _, p := range found {
			// A setting that failed to parse still has its default. Do not report it twice.
			if !slices.ContainsFunc(l.problems, func(q Problem) bool { return q.Key == p.Key }) {
				l.problems = append(l.problems, p)
			}
		}
	}
	if len(l.problems) > 0 {
		l.problems = append(l.confusables, l.problems...)
	}
	return l.c, l.problems.errOrNil()
}

type loader struct {
	c           *Config
	settings    table
	problems    Problems
	confusables Problems // look-alike characters in the file
}

// given is a setting's raw value from a flag or variable.
type given struct{ key, where, text string }

// record records the problems of a setting. Errors in the file are reported even if a flag overrides the
// setting.
func (l *loader) record(key, where string, err error) {
	for _, p := range problemsOf(key, err) {
		p.Where = where
		l.problems = append(l.problems, p)
	}
}

// environment returns the settings in environ, and the path of the configuration file.
func (l *loader) environment(environ []string) (found []given, path string) {
	keys := map[string]string{}
	for key, s := range l.settings {
		keys[s.Env()] = key
	}
	for _, e := range environ {
		variable, text, _ := strings.Cut(e, "=")
		text = input.Variable(text)
		key, known := keys[variable]
		switch {
		case known && text == "" && !l.settings[key].optional():
			// An empty variable counts as unset, unless the setting may be empty.
		case known:
			found = append(found, given{key: key, where: variable, text: text})
		case variable == envPrefix+"CONFIG":
			path = text
		case strings.HasPrefix(variable, envPrefix) && !fromKubernetes(variable):
			l.c.loadWarnings = append(l.c.loadWarnings, variable+" is not a known setting and is ignored")
		}
	}
	return found, path
}

// fromKubernetes reports whether Kubernetes sets such a variable for a service: NAME_SERVICE_HOST,
// NAME_SERVICE_PORT..., NAME_PORT, NAME_PORT_.... No setting has such a name.
func fromKubernetes(variable string) bool {
	return strings.Contains(variable, "_SERVICE_HOST") || strings.Contains(variable, "_SERVICE_PORT") ||
		strings.HasSuffix(variable, "_PORT") || strings.Contains(variable, "_PORT_")
}
